/**
 * Follows the primary that Redis Sentinel names, and keeps a store away from one that was replaced.
 *
 * A replaced primary takes writes until a Sentinel reaches it, and then loses them. The primary itself can't detect
 * that. So a store uses a primary only while it has recent evidence that nobody has replaced it:
 *
 * - At least half of the Sentinels in the address have responded, and none of them names a later primary or is choosing
 *   one. A failover needs a majority of the Sentinels, so one of those that responded would know of it.
 * - Or, if too few respond, all replicas are still connected to the primary. Then none was promoted.
 *
 * The `createSentinel` of the package `redis` does not do that: it stays with a primary until it learns of another.
 *
 * `topology.ts` creates this class for an address with the option `sentinel`.
 */
import type * as Watchdog from "../../shared/Watchdog.ts"
import { Endpoint, type NodeClient } from "../connections/Endpoint.ts"
import { type Client, Link } from "../connections/Link.ts"
import { failureOf, ignore, isTransient, NotSent, Refusal, textOf } from "../redisError.ts"

export interface Options extends Watchdog.Options {
  /** The name under which the Sentinels monitor the primary. */
  readonly name: string
  /** The addresses of the Sentinels, with their user and password. */
  readonly urls: ReadonlyArray<string>
  readonly sentinelClient: (url: string, channels: ReadonlyArray<string>, onEvent: () => void) => NodeClient
  /** `address` is `host:port`. */
  readonly primaryClient: (address: string) => NodeClient
}

/** Events after which a Sentinel is asked immediately. */
const channels = ["+try-failover", "+promoted-slave", "+switch-master"]

/**
 * Evidence is valid for as long as the Sentinels' setting `down-after-milliseconds`, but within these bounds, in
 * milliseconds.
 */
const minTrustMillis = 1000
const maxTrustMillis = 3000

/** What one Sentinel has said. */
interface Report {
  /** When it was asked, in the time of `performance.now()`. */
  readonly atMillis: number
  readonly address: string
  /** Rises with each failover. */
  readonly configEpoch: number
  /** Whether it has begun a failover, and has not promoted a replica yet. */
  readonly isChoosing: boolean
  readonly replicas: number
  readonly downAfterMillis: number
}

interface Sentinel {
  readonly host: string
  readonly endpoint: Endpoint
  readonly link: Link
  report: Report | undefined
  /** Why it gave no report when it was last asked. */
  error: unknown
  asking: Promise<void> | undefined
  /** Whether an event came while it was asked. */
  hasNews: boolean
}

export class Sentinels {
  private readonly options: Options
  private readonly sentinels: ReadonlyArray<Sentinel>
  /** Leads to the present primary. */
  private readonly endpoint: Endpoint
  /** The links to the primary. `checkReplicas` uses the first one. */
  private readonly links: Array<Link> = []
  private primary: Report | undefined
  /** Until when the primary may be used, and when it last had all its replicas, in the time of `performance.now()`. */
  private trustedUntilMillis = 0
  private replicasSeenAtMillis = -Infinity
  private isChoosing = false
  private timer: NodeJS.Timeout | undefined
  private isClosed = false

  constructor(options: Options) {
    this.options = options
    this.sentinels = options.urls.map((url) => {
      const create = () => options.sentinelClient(url, channels, () => this.onEvent(sentinel))
      const { host } = new URL(url)
      const endpoint = new Endpoint({ label: `the Sentinel at ${host}`, kind: "sentinel", create }, options)
      const sentinel: Sentinel = {
        host,
        endpoint,
        link: new Link(endpoint),
        report: undefined,
        error: undefined,
        asking: undefined,
        hasNews: false
      }
      return sentinel
    })
    const create = () => options.primaryClient(this.primary!.address)
    this.endpoint = new Endpoint({ label: `the Redis primary "${options.name}"`, kind: "server", create }, options)
    this.addLink()
  }

  /** Shortest time in which the Sentinels replace a silent primary, in milliseconds. */
  get failoverMillis(): number {
    return Math.max(this.primary?.downAfterMillis ?? 0, minTrustMillis)
  }

  private get trustMillis(): number {
    return Math.min(this.failoverMillis, maxTrustMillis)
  }

  /** How many Sentinels must have responded recently. */
  private get quorumSize(): number {
    return Math.ceil(this.sentinels.length / 2)
  }

  /** Resolves when the primary may be used, or when all Sentinels have responded or failed. Continues until `close`. */
  start(): Promise<void> {
    this.askRegularly()
    return new Promise((resolve) => {
      const asked = this.sentinels.map((each) => this.ask(each).then(() => void (this.isTrusted() && resolve())))
      void Promise.all(asked)
        .then(() => this.checkReplicas())
        .then(resolve)
    })
  }

  close(): void {
    this.isClosed = true
    clearTimeout(this.timer)
    for (const link of [...this.links, ...this.sentinels.map(({ link }) => link)]) link.destroy()
    for (const { endpoint } of this.sentinels) endpoint.close()
    this.endpoint.close()
  }

  /** A client that sends to the primary, and refuses to send without evidence. */
  client(): Client {
    const link = this.addLink()
    const send: Client["send"] = (args, raw, blockMillis) =>
      this.isTrusted() ? link.send(args, raw, blockMillis) : Promise.reject(this.untrustedError())
    return {
      send,
      ask: (args) => send(args, false),
      subscribe: (...given) => link.subscribe(...given),
      reconnect: () => link.reconnect(),
      destroy: () => this.close()
    }
  }

  private addLink(): Link {
    const link = new Link(this.endpoint)
    this.links.push(link)
    return link
  }

  private isTrusted(): boolean {
    return performance.now() < this.trustedUntilMillis
  }

  /** Returns the error that says why no primary may be used. */
  private untrustedError(): unknown {
    const { name } = this.options
    if (this.isChoosing) return new NotSent(`the Sentinels are replacing the primary "${name}"`)
    const failed = this.sentinels.filter(({ error }) => error !== undefined)
    const permanentFailures = failed.filter(({ error }) => !isTransient(failureOf(error)))
    if (this.sentinels.length - permanentFailures.length < this.quorumSize) return permanentFailures[0]!.error
    const reasons = failed.map(({ error, host }) => `; ${host}: ${textOf(error)}`).join("")
    return new NotSent(`${this.quorumSize} of the Sentinels must confirm the primary "${name}"${reasons}`)
  }

  private askRegularly(): void {
    this.timer = setTimeout(() => {
      for (const sentinel of this.sentinels) void this.ask(sentinel)
      void this.checkReplicas()
      this.askRegularly()
    }, this.trustMillis / 4)
  }

  private onEvent(sentinel: Sentinel): void {
    sentinel.hasNews = true
    void this.ask(sentinel)
  }

  private ask(sentinel: Sentinel): Promise<void> {
    return (sentinel.asking ??= this.askUntilCurrent(sentinel))
  }

  private async askUntilCurrent(sentinel: Sentinel): Promise<void> {
    do {
      sentinel.hasNews = false
      try {
        sentinel.report = await readReport(sentinel.link, this.options.name)
        sentinel.error = undefined
      } catch (error) {
        sentinel.error = explainSentinelError(error, sentinel.host, this.options.name)
      }
      this.choosePrimary()
    } while (sentinel.hasNews && !this.isClosed)
    sentinel.asking = undefined
  }

  /** Returns the reports that still count, the latest first. */
  private reports(): ReadonlyArray<Report> {
    const oldest = performance.now() - this.trustMillis
    return this.sentinels
      .flatMap(({ report }) => (report !== undefined && report.atMillis > oldest ? [report] : []))
      .sort((a, b) => b.atMillis - a.atMillis)
  }

  /**
   * Chooses the primary from the reports of the latest failover, and sets until when it is trusted. Drops the
   * connections to a former primary.
   */
  private choosePrimary(): void {
    const reports = this.reports()
    const configEpoch = Math.max(...reports.map((report) => report.configEpoch))
    const latest = reports.filter((report) => report.configEpoch === configEpoch)
    const address = this.primary?.address
    this.primary = latest.find((report) => report.address === address) ?? latest[0] ?? this.primary
    if (this.primary?.address !== address) {
      this.replicasSeenAtMillis = -Infinity
      for (const link of this.links) link.drop()
    }
    this.isChoosing = latest.some((report) => report.isChoosing)
    const confirmedMillis = Math.max(reports[this.quorumSize - 1]?.atMillis ?? -Infinity, this.replicasSeenAtMillis)
    this.trustedUntilMillis = this.isChoosing ? 0 : confirmedMillis + this.trustMillis
  }

  /** Asks the primary for its replicas, if the Sentinels' reports are about to run out. */
  private async checkReplicas(): Promise<void> {
    const { primary } = this
    const atMillis = performance.now()
    const confirmedMillis = this.reports()[this.quorumSize - 1]?.atMillis ?? -Infinity
    if (primary === undefined || confirmedMillis > atMillis - this.trustMillis / 2) return
    const info = String(await this.links[0]!.ask(["INFO", "replication"]).catch(ignore))
    // A replica reports to its primary each second.
    const connected = info.match(/^slave\d+:.*state=online.*lag=[01]\b/gm)?.length ?? 0
    if (!info.includes("role:master") || connected < primary.replicas || primary.address !== this.primary?.address)
      return
    this.replicasSeenAtMillis = atMillis
    this.choosePrimary()
  }
}

const readReport = async (link: Link, name: string): Promise<Report> => {
  const atMillis = performance.now()
  // Both commands are needed. Between the promotion of a replica and the end of the failover, the first reply still
  // names the old primary, and only the second names the new one.
  const [state, [host, port]] = (await Promise.all([
    link.ask(["SENTINEL", "MASTER", name]),
    link.ask(["SENTINEL", "GET-MASTER-ADDR-BY-NAME", name])
  ])) as [Readonly<Record<string, string>>, readonly [string, string]]
  return {
    atMillis,
    address: `${host.includes(":") ? `[${host}]` : host}:${port}`,
    configEpoch: Number(state["config-epoch"]),
    isChoosing: state["flags"]!.includes("failover_in_progress") && state["ip"] === host && state["port"] === port,
    replicas: Number(state["num-slaves"]),
    downAfterMillis: Number(state["down-after-milliseconds"])
  }
}

const explainSentinelError = (error: unknown, host: string, name: string): unknown => {
  const text = textOf(error)
  if (failureOf(error) === "denied")
    return new Refusal("denied", `the Sentinel at ${host} needs sentinelUsername and sentinelPassword: ${text}`)
  if (text.startsWith("ERR No such master"))
    return new Refusal(
      "misaddressed",
      `The Sentinel at ${host} monitors no primary called "${name}". SENTINEL MASTERS lists the names.`
    )
  if (text.startsWith("ERR unknown command"))
    return new Refusal(
      "misaddressed",
      `${host} is not a Sentinel. Name the Sentinels, or leave out the option sentinel.`
    )
  return error
}
