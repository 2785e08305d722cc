/** The public names that have no row, by the reason. */
export const others: Record<string, string> = {
  "It is refused, as remote.test.ts shows.": `
    Query.live RemoteJobs.batchWorker RemoteJobs.process RemoteJobs.worker RemoteTopic.subscribe`,
  "It goes through an operation that has a row.": `
    Job.start Login.as Login.disconnect PartitionsClass.all PartitionsClass.merge PartitionsClass.send
    ServerFunction.completeJob ServerFunction.withRun Worker.start extension.inSmallSteps extension.outsideLocks
    Tenants.names extension.releaseInBackground`,
  "Its subject is the border of a transaction. See the tests in besideEffect and withSql.": `
    PostgresTx.drizzle PostgresTx.kysely PostgresTx.pg PostgresTx.prisma PostgresTx.transact PostgresTx.transactOn
    Tx.outside Tx.resolver`,
  "It changes no data, and reads what is committed. The guide lists it.": `
    DJobs.toSql DMap.storedIndexes StoreStatics.outcome View.current`,
  "It needs a workflow engine. See manage.test.ts and patches.test.ts of the workflows.": `
    WeftWorkflow.get WeftWorkflow.list WeftWorkflow.patched WeftWorkflow.remove WeftWorkflow.resume`,
  "The user implements it, or only Weft calls it.": `
    BackendKit.checkFormat BackendKit.epochAfter BackendKit.outcomeOf BackendKit.sealRequest BackendKit.select
    Connections.ask Connections.discover Endpoint.answer ExternalTransactions.awaitOpen ExternalTransactions.isInUse
    Inbox.watch Item.add Source.requeue Source.take Transport.open Worker.run WorkerRuntime.run`,
  "It uses no store of its caller. Like any other effect, it runs with each attempt.": `
    Backup.fromFile Backup.verify FenceVerifier.admit FenceVerifier.seen FileBackend.backup FileBackend.compact
    FileBackend.integrity FileBackend.replace FileBackend.salvage JobThreads.serve LiveClient.mutate
    Locks.isAcquired Locks.release Locks.tryAcquire Login.identity Members.list Members.remove Members.snapshot
    Members.transfer RaftBackend.recover RaftNode.append RaftNode.awaitAll RaftNode.compact RaftNode.events
    RaftNode.openSession RaftNode.propose RaftNode.read RaftNode.remove RaftNode.scrub RaftNode.status RaftNode.step
    RaftNode.stop RaftNode.stopped RaftNode.switchVersion RaftNode.transfer Recovery.recover Replicated.drop
    Replicated.recover ReplicatedThread.compact ReplicatedThread.serve
    ReplicatedThread.status ReplicatedThread.stopped Started.ended Started.stop Tokens.generate Tokens.hash
    WorkerHost.serve Workers.running`,
  "It is no operation: it makes a handle, a backend or a Layer, or is a plain value or function.": `
    Api.barrier Api.bytes Api.coordination Api.counter Api.countersByKey Api.doc Api.election Api.fn Api.implement Api.jobs
    Api.latch Api.list Api.locks Api.map Api.mutex Api.of Api.priorityQueue Api.query Api.queue Api.readWriteLock
    Api.ref Api.remote Api.semaphore Api.set Api.topic Api.tupleSpace Atoms.make BackendRegistry.Registry
    BackendRegistry.builtIn Backends.BackendConfig Backends.layer Backends.layerConfig Backends.withoutPassword
    BrowserClient.layer BrowserClient.layerConnection Catalog.StoredChecks CephBackend.defaultLimits
    CephBackend.layer CephBackend.layerConfig CephBackend.make Client.layer Collections.layerHandlers
    Collections.layerRemote Collections.remote Collections.rpcs Coordination.barrier Coordination.election
    Coordination.latch Coordination.make Coordination.modes Coordination.mutex Coordination.readWriteLock
    Coordination.semaphore DBytes.make DCounter.byKey DCounter.make DDoc.make DDoc.migration DJobs.make
    DJobs.migration DList.make DList.migration DMap.indexed DMap.make DMap.migration DPriorityQueue.make
    DPriorityQueue.migration DQueue.make DQueue.migration DRef.make DRef.migration DSet.make
    DTopic.make DTopic.migration FenceVerifier.make
    FileBackend.defaultCacheBytes FileBackend.defaultPageBytes FileBackend.layer FileBackend.layerConfig
    FileBackend.make InprocBackend.byName InprocBackend.layer InprocBackend.make InprocBackend.of
    JobThreads.handler Key.StampSchema MemoryBackend.byName
    Live.client Live.clientOf LocalLock.make LocalLock.maxWaiters LocalTupleSpace.make Lock.make Lock.read
    Lock.render Lock.request Lock.write Locks.make Locks.table LogStorage.defaultStorageLimits LogStorage.isFinal
    LogStorage.reasonOf LogStorage.succeeded Login.make Members.make MemoryBackend.layer MemoryBackend.make
    MemoryBackend.of MemoryLogStorage.layer Migrations.migration Migrations.migrationBack Monitoring.defaultPort
    Monitoring.layer Monitoring.layerTraces Move.Places Namespaces.Service Objects.counter Objects.dict Objects.list
    Objects.priorityQueue Objects.queue Objects.set Page.routes Paging.initial Paging.loadMore Paging.page
    Paging.payload Paging.update Partitions.Service Partitions.indexOf PostgresBackend.defaultLimits
    PostgresBackend.defaults PostgresBackend.layer PostgresBackend.layerConfig PostgresBackend.make
    PostgresBackend.migrationSql RaftBackend.defaultLimits RaftBackend.layer RaftBackend.make
    RaftBackend.makeCluster RaftNode.make RedisBackend.defaultLimits RedisBackend.defaultRecentBytes
    RedisBackend.layer RedisBackend.layerConfig RedisBackend.make RemoteBackend.layer RemoteBackend.make
    RemoteStore.AddressSettings RemoteStore.layer RemoteStore.layerConnection Replicated.define Replicated.inChunks
    Replicated.layer Replicated.make Replicated.since ReplicatedThread.layer ReplicatedThread.make RetryPolicy.layer
    RetryPolicy.linear RetryPolicy.times RetryPolicy.toSchedule Rights.Commit Rights.Entry Rights.User Rights.audit
    Rights.rights ServerFunction.JobLease ServerFunction.make ServerQuery.make Sessions.Lease Sessions.Owner
    Settings.Amount Settings.ClientTls Settings.Count Settings.FileMode Settings.Flag Settings.Pem
    Settings.PemOrPath Settings.ReadablePath Settings.StoreLimits Settings.Whole Settings.decodeAddress
    Settings.fromQuery Settings.group Settings.groupOf Settings.isPem Settings.optional Settings.splitAddress
    SqliteLogStorage.layer SqliteLogStorage.openInline SqliteLogStorage.openWorker StoreError.Reason StoreError.make
    StoreRpcs.layerHandlers StoreRpcs.layerSerialization StoreServer.defaultPort StoreServer.layer
    StoreServer.layerMount StoreServer.layerRoute StoreServer.layerWith StoreTupleSpace.make Tcp.layerClient
    Tcp.layerServer TcpTransport.make TupleSpace.any TupleSpace.is TupleSpace.where WeftCluster.layer
    WeftKeyValueStore.layer WeftPersistedQueue.layerStore WeftPersistence.layerBacking WeftRateLimiter.layerStore
    WeftWorkflow.Transact WeftWorkflow.layer Worker.failures Worker.make Worker.toTuple WorkerPlaces.processes
    WorkerPlaces.threads extension.codecOf extension.inMillis extension.isExpiredNow extension.limitsOf
    extension.millisOf extension.retry extension.shapeOf extension.wholeOption raft.decodeMessage raft.defaultLimits
    raft.encodeMessage`
}
