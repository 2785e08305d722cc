/**
 * Keeps what a tab knows beyond the life of one client: its pending and dropped calls, and what the other tabs of the
 * same server have told it.
 *
 * Tabs tell each other how many calls they have pending, so that a page can ask before a logout drops them. They also
 * tell who has connected. A tab without a login would otherwise try again only after 30 seconds, and in vain if the
 * user is another one, because a client never switches users (`ClientLogin.ts`).
 */
import * as Effect from "effect/Effect"
import * as Atom from "effect/reactivity/Atom"
import { StoreError } from "@weft/domain/StoreError"
import type { RemoteShape } from "../client/Remote.ts"
import { isAnonymous } from "../protocol/connection/userNames.ts"
import { isInPage, onPage, openChannel } from "./browser.ts"

type Message =
  | { readonly _tag: "Opened" }
  | { readonly _tag: "Pending"; readonly tab: number; readonly count: number }
  | { readonly _tag: "Connected"; readonly user: string }

type Connection = Pick<RemoteShape, "live" | "servers">

const userOf = ({ servers }: Connection): string | undefined => servers.state?.()?.login?.user

/** Whether the client has given a call up. */
const isDropped = (error: unknown): boolean =>
  StoreError.is(error) && (error.reason._tag === "Closed" || error.reason._tag === "CommitUnknown")

export class Tab {
  /** How many calls were dropped since the last one began. They belong to `lastUser`. */
  dropped = 0
  private pending = 0
  private readonly pendingByTab = new Map<number, number>()
  private readonly id = Math.random()
  private connection: Connection | undefined
  private lastUser: string | undefined
  /** The user as whom another tab has connected since this one has. */
  private userElsewhere: string | undefined
  private readonly tell: (message: Message) => void
  private readonly onChange: () => void
  private readonly reconnect: () => void

  constructor(get: Atom.AtomContext, server: string, reconnect: () => void) {
    this.reconnect = reconnect
    this.onChange = () => get.setSelf({ tab: this })
    // Outside a browser, the clients of one process share no login.
    this.tell = isInPage() ? openChannel(get, `weft tabs ${server}`, this.hear) : () => {}
    const open = () => {
      this.pendingByTab.clear()
      this.tell({ _tag: "Opened" })
    }
    onPage(get, "pagehide", () => this.tellPending(0))
    onPage(get, "pageshow", () => {
      open()
      this.onChange()
    })
    open()
  }

  get pendingElsewhere(): number {
    return [...this.pendingByTab.values()].reduce((sum, count) => sum + count, 0)
  }

  /** Counts a call while it is pending, and afterwards if it was dropped. */
  count<A, E>(call: Effect.Effect<A, E>): Effect.Effect<A, E> {
    const begin = Effect.sync(() => {
      this.tellPending(++this.pending)
      if (this.dropped === 0) return
      this.dropped = 0
      // Not now, because a listener could make a call, which would overtake this one.
      queueMicrotask(this.onChange)
    })
    const end = Effect.sync(() => {
      this.tellPending(--this.pending)
      this.onChange()
      this.followLogin()
    })
    const counted = Effect.tapError(call, (error) => Effect.sync(() => isDropped(error) && this.dropped++))
    return Effect.ensuring(Effect.andThen(begin, counted), end)
  }

  /** Follows a client, until the returned function is called. */
  watch(connection: Connection): () => void {
    this.connection = connection
    let wasConnected = false
    const stop = connection.live.onSnapshot(() => {
      const [isConnected, user] = [connection.servers.isConnected(), userOf(connection)]
      const isNew = isConnected && !wasConnected
      wasConnected = isConnected
      if (isNew && user !== undefined) this.connectedAs(user)
      this.followLogin()
    })
    return () => {
      this.connection = undefined
      stop()
    }
  }

  private connectedAs(user: string): void {
    this.userElsewhere = undefined
    this.tell({ _tag: "Connected", user })
    if (isAnonymous(user) || user === this.lastUser) return
    this.lastUser = user
    this.dropped = 0
    this.onChange()
  }

  private readonly hear = (message: Message): void => {
    if (message._tag === "Opened") this.tellPending(this.pending)
    else if (message._tag === "Pending") {
      if (message.count === 0) this.pendingByTab.delete(message.tab)
      else this.pendingByTab.set(message.tab, message.count)
      this.onChange()
    } else {
      this.userElsewhere = message.user
      this.connection?.servers.hurry()
      this.followLogin()
    }
  }

  private tellPending(count: number): void {
    this.tell({ _tag: "Pending", tab: this.id, count })
  }

  /** Replaces a client that has no login, and can't take the new one. Pending calls keep waiting for their own user. */
  private followLogin(): void {
    const connection = this.connection
    if (connection === undefined || this.userElsewhere === undefined || this.pending > 0) return
    const user = userOf(connection)
    if (user === undefined || user === this.userElsewhere) return
    if (!isAnonymous(user) && connection.live.snapshot().connection !== "denied") return
    this.userElsewhere = undefined
    this.reconnect()
  }
}

/** Its value is a new object after each change of the tab's counts. */
export type TabAtom = Atom.Atom<{ readonly tab: Tab }>

export const tabAtom = (server: string, runtime: Atom.Atom<unknown>): TabAtom =>
  Atom.keepAlive(Atom.readable((get) => ({ tab: new Tab(get, server, () => get.refresh(runtime)) })))
