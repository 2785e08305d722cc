/**
 * Finds the other nodes of a Raft cluster, and asks each who it is. The response is that node's *profile*. So a node
 * learns the new addresses of members that have moved, and notices nodes of other clusters (`conflicts.ts`). A node
 * asks before it takes part in the protocol. After that, it asks each second as long as it has no leader, lacks a
 * connection to a member, or knows of a problem. In a healthy cluster, nothing is sent.
 */
import * as Deferred from "effect/Deferred"
import * as Effect from "effect/Effect"
import * as Fiber from "effect/Fiber"
import type * as Scope from "effect/Scope"
import type { Configuration, NodeId } from "../core/Types.ts"
import type { Driver } from "../driver/Driver.ts"
import type { Connections } from "../Transport.ts"
import type { Profile } from "./AdminRequest.ts"
import { expects, isSameCluster, problemWith, refusalOf, type Sighting, superseded, wrongLog } from "./conflicts.ts"
import { foundingProblem } from "./foundingProblem.ts"

type AddressBook = Configuration["addresses"]

export interface FinderOptions {
  readonly members: AddressBook
  /** The option `join`. */
  readonly seeds: ReadonlyArray<string> | undefined
  /** The option `founderWaitTimeout`. */
  readonly founderWaitMillis: number
  readonly warn: (message: string) => void
  /** Stops the node. */
  readonly refuse: (why: string) => void
}

/** Time between two rounds of `Identify` requests, in milliseconds. */
const intervalMillis = 1000

/** How long a round waits for silent addresses before it decides, in milliseconds. Later responses still count. */
const roundMillis = 2000

/** For how many milliseconds a node's response is used for decisions. */
const freshMillis = 10_000
/** For how many milliseconds a problem that a response has shown is still reported. */
const problemMillis = 60_000

/**
 * The nodes of a new cluster never start at the same moment. So a node warns of missing founders (initial members) only
 * after this many rounds.
 */
const roundsBeforeWarning = 3

const addressIn = (book: AddressBook, id: NodeId): string | undefined =>
  Object.hasOwn(book, id) ? book[id] : undefined

export class PeerFinder {
  /**
   * Completes when this node has no data, and has found a running cluster that lists it as a member or awaits its
   * return.
   */
  readonly expected = Deferred.makeUnsafe<void>()
  private readonly driver: Driver
  private readonly connections: Connections
  private readonly options: FinderOptions
  /** What each other node has last said about itself, by the address that it has named as its own. */
  private readonly sightings = new Map<
    string,
    Sighting & { readonly atMillis: number; readonly problem: string | undefined }
  >()
  /** The new addresses of members that have responded at another address than the log has for them. */
  private readonly moved = new Map<NodeId, string>()
  /**
   * The addresses of the members as another node has reported them. They are used while this node still copies the log,
   * because its part of the log may have older ones.
   */
  private reportedAddresses: AddressBook = {}
  private readonly pendingAddresses = new Set<string>()
  /** Whether this node has decided to cast no vote. The core learns that only in its next cycle. */
  private hasAbstained = false
  private rounds = 0
  /** The last warning about why the cluster can't be bootstrapped. */
  private lastFoundingWarning: string | undefined

  constructor(driver: Driver, connections: Connections, options: FinderOptions) {
    this.driver = driver
    this.connections = connections
    this.options = options
  }

  /** The address that the log should have for this node. */
  get address(): string {
    const { connections, options } = this
    // The address in the log may be newer than the one in `members`. It is right if this node listens on it.
    if (options.seeds !== undefined || addressIn(this.storedAddresses, this.driver.raft.id) === connections.address)
      return connections.address
    return addressIn(options.members, this.driver.raft.id) ?? connections.address
  }

  get profile(): Profile {
    const { configuration, id, leader, lineage, recoverTo } = this.driver.raft
    return {
      id,
      address: this.address,
      ...(lineage !== undefined && { lineage }),
      voters: configuration.configuration.voters,
      addresses: { ...this.storedAddresses, ...Object.fromEntries(this.moved) },
      hasLeader: leader !== undefined,
      abstains: recoverTo > 0 || (this.hasAbstained && lineage === undefined),
      joins: this.options.seeds !== undefined
    }
  }

  /** Messages that say what is wrong with other nodes. */
  get problems(): ReadonlyArray<string> {
    const peerProblems = this.seenWithin(problemMillis).map(({ problem }) => problem)
    return [...peerProblems, this.foundingProblem].filter((problem) => problem !== undefined)
  }

  private get foundingProblem(): string | undefined {
    return foundingProblem(this.profile, this.seenWithin(freshMillis), this.driver.raft.needsAllFounders)
  }

  private reportFounding(): void {
    if (++this.rounds < roundsBeforeWarning) return
    const problem = this.foundingProblem
    if (problem !== undefined && problem !== this.lastFoundingWarning) this.options.warn(problem)
    this.lastFoundingWarning = problem
  }

  /** The addresses at which a joining node asks for the leader. */
  get contacts(): ReadonlyArray<string> {
    const { profile } = this
    const found = this.seenWithin(freshMillis).filter((other) =>
      profile.lineage === undefined ? other.via === "join" || expects(other, profile.id) : isSameCluster(profile, other)
    )
    return [...new Set([...found.map(({ address }) => address), ...(this.options.seeds ?? [])])]
  }

  /** Asks the others, then continues in the background. Returns why this node must not start, if so. */
  start(): Effect.Effect<string | undefined, never, Scope.Scope> {
    const { members, refuse } = this.options
    const refusal = (isStarting: boolean): string | undefined =>
      refusalOf({ self: this.profile, others: this.seenWithin(freshMillis), members, isStarting })
    const watch = Effect.suspend(() => (this.hasNothingToAsk ? Effect.void : this.askAll())).pipe(
      Effect.map(() => {
        const why = this.sightings.size === 0 ? undefined : refusal(false)
        if (why === undefined) this.reportFounding()
        else refuse(why)
      }),
      Effect.delay(intervalMillis),
      Effect.forever
    )
    return Effect.suspend(() => {
      const why = wrongLog(this.profile, members)
      if (why !== undefined) return Effect.succeed(why)
      const meet = Effect.andThen(this.askAll(), () => this.awaitJoiners())
      return Effect.map(Effect.andThen(meet, Effect.forkScoped(watch)), () => refusal(true))
    })
  }

  /**
   * If this node is the only founder and its disk is empty, it may have lost the data of a cluster that still runs. It
   * knows no other node to ask. But the nodes that had joined its cluster will contact it, so it waits briefly for
   * them.
   */
  private awaitJoiners(): Effect.Effect<void> {
    const { id, lineage, voters } = this.profile
    const isAlone = lineage === undefined && voters.length === 1 && voters[0] === id
    const { founderWaitMillis } = this.options
    // Only a transport between processes has `discover`. With a transport inside one process, the program knows which
    // nodes it has started, so there is no wait.
    return isAlone && this.connections.discover !== undefined
      ? Effect.asVoid(Effect.timeoutOption(Deferred.await(this.expected), founderWaitMillis))
      : Effect.void
  }

  /** Gives the transport all addresses at which each member may be. Call it after each change of the members. */
  connect(reportedAddresses = this.reportedAddresses): void {
    this.reportedAddresses = reportedAddresses
    const book = this.profile.abstains ? { ...this.storedAddresses, ...reportedAddresses } : this.storedAddresses
    const entries = Object.entries(book).map(([id, address]) => {
      if (this.moved.get(id) === addressIn(this.storedAddresses, id)) this.moved.delete(id)
      const all = [this.moved.get(id), address, addressIn(this.options.members, id)]
      return [id, [...new Set(all.filter((one) => one !== undefined))]] as const
    })
    this.connections.connect(Object.fromEntries(entries))
  }

  /**
   * Records the profile of another node, which has come with that node's request or with its response, and acts on it.
   */
  note(other: Sighting): void {
    const self = this.profile
    if (other.id === self.id || this.driver.ended) return
    const before = this.sightings.get(other.address)
    const isKnown = before?.id === other.id && before.lineage?.identity === other.lineage?.identity
    const via = other.via ?? (isKnown ? before.via : undefined)
    const problem = problemWith(self, other)
    this.sightings.set(other.address, { ...other, via, problem, atMillis: performance.now() })
    const why = superseded(self, other)
    if (why !== undefined) return this.options.refuse(why)
    if (problem !== undefined && problem !== before?.problem) this.options.warn(problem)
    if (isSameCluster(self, other)) this.noteAddress(other)
    else if (self.lineage === undefined) this.noteCluster({ ...other, via })
  }

  private noteAddress({ address, id }: Profile): void {
    const known = this.moved.get(id) ?? addressIn(this.storedAddresses, id)
    // A second process with the name of a member must not take its place.
    if (known === address || this.connections.isConnected(id)) return
    this.moved.set(id, address)
    this.connect()
  }

  /**
   * Called if this node has no data. If the other node has data, a cluster exists already. This node must then cast no
   * vote until it has the log, so that it helps neither to start a second cluster nor to elect a leader.
   */
  private noteCluster(other: Sighting): void {
    const { configuration, id } = this.driver.raft
    const { addresses, lineage, via } = other
    if (lineage === undefined || lineage.identity === configuration.configuration.lineage?.identity) return
    const isExpected = expects(other, id)
    // A founder that has never had the log has lost nothing, and may vote. A cluster that neither expects this node nor
    // was found through its options does not concern it.
    const isLateFounder = Object.hasOwn(addresses, id) && (lineage.absent ?? lineage.founders).includes(id)
    if (isLateFounder || (!isExpected && via === undefined)) return
    this.hasAbstained = true
    this.driver.hint({ _tag: "Abstain" })
    if (!isExpected) return
    this.connect({ ...addresses, [other.id]: other.address })
    Deferred.doneUnsafe(this.expected, Effect.void)
  }

  private get storedAddresses(): AddressBook {
    return this.driver.raft.configuration.configuration.addresses
  }

  /**
   * Whether there is nothing left to ask. After a recovery from a lost majority (`Recovery.ts`), this stays false until
   * all lost nodes have returned. This node keeps contacting them, so that they learn of the recovery and don't
   * continue as a second cluster.
   */
  private get hasNothingToAsk(): boolean {
    const { id, leader, lineage } = this.driver.raft
    const others = Object.keys(this.storedAddresses).filter((one) => one !== id)
    if (leader === undefined || lineage?.absent?.length !== 0 || this.problems.length > 0) return false
    return others.length === 0
      ? this.options.seeds === undefined
      : others.every((one) => this.connections.isConnected(one))
  }

  private seenWithin(millis: number) {
    const now = performance.now()
    for (const [key, { atMillis }] of this.sightings) if (now - atMillis > problemMillis) this.sightings.delete(key)
    return [...this.sightings.values()].filter(({ atMillis }) => now - atMillis <= millis)
  }

  /**
   * Asks at every address that this node knows of. If it has a leader and no problem, it skips the members that it is
   * connected to.
   */
  private askAll(): Effect.Effect<void, never, Scope.Scope> {
    const { connections, options } = this
    const self = this.profile
    const ownCluster = this.seenWithin(freshMillis).filter((other) => isSameCluster(self, other))
    const known = [self.addresses, options.members, ...ownCluster.map(({ addresses }) => addresses)]
      .flatMap((book) => Object.entries(book))
      .flatMap(([id, address]) => (id === self.id ? [] : [address]))
    const working = Object.keys(this.storedAddresses).filter((id) => self.hasLeader && connections.isConnected(id))
    const skipped = [
      connections.address,
      ...(this.problems.length > 0 ? [] : working.map((id) => this.storedAddresses[id]))
    ]
    const seeds = options.seeds ?? []
    const round = Effect.flatMap(connections.discover?.(seeds) ?? Effect.succeed(seeds), (found) => {
      const addresses = new Set([...known, ...found].filter((address) => !skipped.includes(address)))
      const ask = (address: string) => this.ask(address, found.includes(address))
      return Effect.forEach(addresses, ask, { concurrency: "unbounded", discard: true })
    })
    return Effect.flatMap(Effect.forkScoped(round, { startImmediately: true }), (fiber) =>
      Effect.asVoid(Effect.timeoutOption(Fiber.await(fiber), roundMillis))
    )
  }

  private ask(address: string, isSeed: boolean): Effect.Effect<void> {
    if (this.pendingAddresses.has(address)) return Effect.void
    this.pendingAddresses.add(address)
    return this.connections.ask(address, { _tag: "Identify", profile: this.profile }).pipe(
      Effect.map((reply) => {
        const profile = reply._tag === "Done" ? reply.profile : undefined
        if (profile === undefined) return
        const isMember = addressIn(this.options.members, profile.id) === address
        this.note({ ...profile, via: isMember ? "members" : isSeed ? "join" : undefined })
      }),
      Effect.ignore,
      Effect.ensuring(Effect.sync(() => this.pendingAddresses.delete(address)))
    )
  }
}
