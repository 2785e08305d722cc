# Three servers on a Raft cluster, using the image built from Dockerfile. Prefix the image name with your registry.
#
#   kubectl create secret generic weft --from-literal=token=$(npx weft token create) --from-literal=raft-password=$(npx weft token create)
#   kubectl apply --filename deploy/kubernetes.yaml
#
# At the first start, no pod is ready until all three are running, so you need three nodes. Later, two are enough.
# Clients use weft://weft-0.weft,weft-1.weft,weft-2.weft.
apiVersion: v1
kind: Service
metadata:
  name: weft
  labels:
    app.kubernetes.io/name: weft
spec:
  clusterIP: None
  # No server is ready until it has found the others by name.
  publishNotReadyAddresses: true
  selector:
    app.kubernetes.io/name: weft
  ports:
    - { name: clients, port: 7411 }
    - { name: http, port: 7412 }
    - { name: raft, port: 7000 }
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: weft
spec:
  maxUnavailable: 1
  selector:
    matchLabels:
      app.kubernetes.io/name: weft
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: weft
spec:
  serviceName: weft
  # The members are named in WEFT_STORE. To change them, follow the runbooks: scaling alone does not.
  replicas: 3
  # A new cluster needs all three servers, so none may wait until another one is ready.
  podManagementPolicy: Parallel
  # In a rolling update, a server gets time to catch up before the next one stops.
  minReadySeconds: 10
  selector:
    matchLabels:
      app.kubernetes.io/name: weft
  template:
    metadata:
      labels:
        app.kubernetes.io/name: weft
    spec:
      automountServiceAccountToken: false
      # Otherwise the service `weft` would set variables that start with WEFT_.
      enableServiceLinks: false
      securityContext:
        runAsNonRoot: true
        fsGroup: 1000
        # Otherwise each start would give the group access to the log.
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile:
          type: RuntimeDefault
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels:
                  app.kubernetes.io/name: weft
      containers:
        - name: weft
          image: weft:0.2.0
          env:
            - name: POD
              valueFrom:
                fieldRef: { fieldPath: metadata.name }
            - name: WEFT_TOKEN
              valueFrom:
                secretKeyRef: { name: weft, key: token }
            - name: RAFT_PASSWORD
              valueFrom:
                secretKeyRef: { name: weft, key: raft-password }
            - name: WEFT_STORE
              value: raft://:$(RAFT_PASSWORD)@weft-0=weft-0.weft:7000,weft-1=weft-1.weft:7000,weft-2=weft-2.weft:7000?id=$(POD)&path=/var/lib/weft/log.raft&listen=0.0.0.0:7000&advertise=$(POD).weft:7000
          ports:
            - { name: clients, containerPort: 7411 }
            - { name: http, containerPort: 7412 }
            - { name: raft, containerPort: 7000 }
          # There is no liveness probe. A server exits when its store fails, and a restart does not restore a majority.
          readinessProbe:
            httpGet: { path: /readyz, port: http }
            periodSeconds: 5
            timeoutSeconds: 5
          # Each server keeps all data in memory. A CPU limit would delay heartbeats.
          resources:
            requests: { cpu: "1", memory: 2Gi }
            limits: { memory: 2Gi }
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities:
              drop: [ALL]
          volumeMounts:
            - { name: data, mountPath: /var/lib/weft }
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: { storage: 10Gi }
