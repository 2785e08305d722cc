# Three servers on a Raft cluster, using the image built from Dockerfile. They share one machine, so this is for trying failovers.
#
#   export WEFT_TOKEN=$(npx weft token create) RAFT_PASSWORD=$(npx weft token create)
#   docker compose --file deploy/compose.yaml up --wait
#
# At the first start, the servers wait until all three have met. Later, two are enough.
# Clients use weft://127.0.0.1:7411,127.0.0.1:7421,127.0.0.1:7431. The dashboard is at http://127.0.0.1:7412.
name: weft

services:
  a:
    image: weft:0.2.0
    restart: unless-stopped
    environment:
      WEFT_TOKEN: ${WEFT_TOKEN:?}
      WEFT_STORE: raft://:${RAFT_PASSWORD:?}@a=a:7000,b=b:7000,c=c:7000?id=a&path=/var/lib/weft/log.raft&listen=0.0.0.0:7000&advertise=a:7000
    ports: ["127.0.0.1:7411:7411", "127.0.0.1:7412:7412"]
    volumes: ["a:/var/lib/weft"]
  b:
    image: weft:0.2.0
    restart: unless-stopped
    environment:
      WEFT_TOKEN: ${WEFT_TOKEN:?}
      WEFT_STORE: raft://:${RAFT_PASSWORD:?}@a=a:7000,b=b:7000,c=c:7000?id=b&path=/var/lib/weft/log.raft&listen=0.0.0.0:7000&advertise=b:7000
    ports: ["127.0.0.1:7421:7411", "127.0.0.1:7422:7412"]
    volumes: ["b:/var/lib/weft"]
  c:
    image: weft:0.2.0
    restart: unless-stopped
    environment:
      WEFT_TOKEN: ${WEFT_TOKEN:?}
      WEFT_STORE: raft://:${RAFT_PASSWORD:?}@a=a:7000,b=b:7000,c=c:7000?id=c&path=/var/lib/weft/log.raft&listen=0.0.0.0:7000&advertise=c:7000
    ports: ["127.0.0.1:7431:7411", "127.0.0.1:7432:7412"]
    volumes: ["c:/var/lib/weft"]

volumes:
  a: {}
  b: {}
  c: {}
