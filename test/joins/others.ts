/** The public names that `law.test.ts` does not test inside a transaction, grouped by the reason. */
export const others: Record<string, string> = {
  "It is refused, as remote.test.ts shows.": `
    Query.live RemoteJobs.batchWorker RemoteJobs.list RemoteJobs.process RemoteJobs.worker RemoteTopic.subscribe`,
  "It goes through an operation that has a row.": `
    WithSessions.endSessions WithSessions.logIn
    Job.start Login.as Login.disconnect PartitionsClass.all PartitionsClass.merge PartitionsClass.send
    ServerFunction.complete ServerFunction.withRun Worker.start Tenants.names Tenants.wake`,
  "Its subject is the border of a transaction. See the tests in besideEffect and withSql.": `
    PostgresTx.drizzle PostgresTx.kysely PostgresTx.pg PostgresTx.prisma PostgresTx.transact PostgresTx.transactOn
    Tx.outside Tx.resolver`,
  "It changes no data, and reads what is committed. The guide lists it.": `
    DJobs.toSql DMap.storedIndexes StoreStatics.outcome View.current`,
  "It needs a workflow engine. See manage.test.ts, patches.test.ts and renames.test.ts of the workflows.": `
    WeftWorkflow.added WeftWorkflow.get WeftWorkflow.interruptAll WeftWorkflow.list WeftWorkflow.patched
    WeftWorkflow.remove WeftWorkflow.removed WeftWorkflow.resume WeftWorkflow.awaitResult WeftWorkflow.check
    WeftWorkflow.release`,
  "The user implements it, or only Weft calls it.": `
    Owner.awaitChanges
    Connections.ask Connections.discover Endpoint.answer ExternalTransactions.awaitOpen ExternalTransactions.isInUse
    Inbox.watch Transport.open Worker.run WorkerRuntime.run`,
  "It uses no store of its caller. Like any other effect, it runs with each attempt.": `
    Backup.fromFile Backup.verify FenceVerifier.admit FenceVerifier.seen JobThreads.serve LiveClient.mutate
    Locks.isAcquired Locks.release Locks.tryAcquire Login.identity Members.list Members.remove Members.snapshot
    Members.transfer RaftBackend.recover RaftNode.append RaftNode.awaitAll RaftNode.compact RaftNode.events
    RaftNode.nearLimits RaftNode.openSession RaftNode.propose RaftNode.read RaftNode.remove RaftNode.removed
    RaftNode.scrub RaftNode.status RaftNode.step RaftNode.stop RaftNode.stopped RaftNode.switchVersion
    RaftNode.transfer Recovery.recover Replicated.drop Replicated.recover ReplicatedThread.compact
    ReplicatedThread.serve ReplicatedThread.status ReplicatedThread.stopped Started.ended Started.stop Tokens.generate
    Tokens.hash WorkerHost.serve Workers.running`,
  "Only its type is exported, which the reports do not show.": `
    DJobs.Controls Members.Cluster`,
  "It is no operation: it makes a handle, a backend or a Layer, or is a plain value or function.": `
    Api.barrier Api.bytes Api.coordination Api.counter Api.countersByKey Api.doc Api.election Api.fn Api.implement
    Api.jobs Api.latch Api.list Api.locks Api.map Api.mutex Api.of Api.priorityQueue Api.query Api.queue
    Api.readWriteLock Api.ref Api.remote Api.semaphore Api.set Api.topic Api.tupleSpace Api.workflow Atoms.make
    BackendRegistry.Registry BackendRegistry.builtIn Backends.BackendConfig Backends.layer Backends.layerConfig
    Backends.withoutPassword BrowserClient.layer Catalog.StoredChecks CephBackend.layer CephBackend.make Client.layer
    Collections.layerHandlers Collections.layerRemote Collections.remote Collections.rpcs Coordination.barrier
    Coordination.election Coordination.latch Coordination.make Coordination.modes Coordination.mutex
    Coordination.readWriteLock Coordination.semaphore DBytes.make DCounter.byKey DCounter.make DDoc.make DJobs.make
    DJobs.cron
    DList.make DMap.indexed DMap.make DPriorityQueue.make DQueue.make DRef.make DSet.make DTopic.make
    FenceVerifier.make FileBackend.layer FileBackend.make InprocBackend.byName InprocBackend.layer InprocBackend.make
    JobThreads.handler Key.StampSchema Live.client Live.clientOf LocalLock.make LocalTupleSpace.make Lock.make
    Lock.read Lock.render Lock.request Lock.unfenced Lock.write Locks.make Locks.table Login.make Login.withSessions
    Members.make
    MemoryLogStorage.layer Migrations.migration Migrations.migrationBack Monitoring.layer Monitoring.layerTraces
    Move.Locations Tenants.Service Objects.counter Objects.dict Objects.list Objects.priorityQueue Objects.queue
    Objects.set Dashboard.routes Paging.initial Paging.loadMore Paging.page Paging.payload Paging.update Partitions.Service
    Partitions.indexOf PostgresBackend.layer PostgresBackend.make RaftBackend.layer RaftBackend.make RaftNode.make
    RedisBackend.layer RedisBackend.make RemoteStore.UrlSettings RemoteStore.layer RemoteStore.layerConnection
    Replicated.define Replicated.inChunks Replicated.layer Replicated.make Replicated.since ReplicatedThread.layer
    ReplicatedThread.make RetryPolicy.layer RetryPolicy.linear RetryPolicy.times RetryPolicy.toSchedule Permissions.Commit
    Permissions.Entry Permissions.User Permissions.audit Permissions.permissions ServerFunction.Lease ServerFunction.make ServerQuery.make
    ServerWorkflow.make
    Sessions.Lease Sessions.Owner SqliteLogStorage.layer StoreError.Reason StoreServer.layer StoreServer.layerMount
    StoreServer.layerRoute StoreServer.layerWith StoreTupleSpace.make Tcp.layerClient Tcp.layerServer
    TcpTransport.make TupleSpace.any TupleSpace.is TupleSpace.where WeftCluster.layer WeftKeyValueStore.layer
    WeftCircuitBreaker.layerStore WeftPersistedQueue.layerStore WeftPersistence.layerBacking WeftRateLimiter.layerStore WeftWorkflow.Transact
    WeftWorkflow.layer WeftWorkflow.Nondeterministic WeftWorkflow.withOptions WeftWorkflow.withScheduling
    Worker.failures Worker.make Worker.toTuple WorkerRuntimes.processes
    WorkerRuntimes.threads raft.decodeMessage raft.encodeMessage`
}
