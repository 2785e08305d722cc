/**
 * Logs a user out in all tabs. Only the server can end a session, and it may be out of reach. Until it has confirmed,
 * the session's cookie is still valid, so no tab may connect or take a call (`Atoms.ts` closes the client).
 *
 * The tab that logs out may be closed at any time. So it tells the open tabs, and leaves a note in a cookie for later
 * ones. Each of them repeats the request, until one succeeds or a new login has removed the note.
 */
import * as Effect from "effect/Effect"
import * as Atom from "effect/reactivity/Atom"
import type { AtomRegistry } from "effect/reactivity/AtomRegistry"
import { logoutCookieOf } from "../protocol/connection/logoutCookie.ts"
import { baseUrl, hasCookie, onPage, openChannel, setCookie } from "./browser.ts"
import { warnOnLeave } from "./warnOnLeave.ts"

export type LogoutState = "idle" | "sending" | "retrying"

const timeoutMillis = 5000
const pauseMillis = 1000

/** The note must outlast the cookie of any session. Browsers allow 400 days. */
const noteSeconds = 400 * 24 * 3600

const noteOf = (route: string): string => logoutCookieOf(route, baseUrl())

/** The WebSocket sends the cookie to another origin, too. A route that gets none would confirm, and end nothing. */
const request = { method: "POST", credentials: "include", headers: { accept: "application/json" } } as const

/** Returns whether the session is gone. Status 401 means that there was none, perhaps because of an earlier request. */
const post = (url: string): Effect.Effect<boolean> =>
  Effect.tryPromise((signal) => fetch(url, { ...request, signal })).pipe(
    Effect.timeout(timeoutMillis),
    Effect.match({ onFailure: () => false, onSuccess: ({ ok, status }) => ok || status === 401 })
  )

interface Logout {
  readonly route: string
  /** `false` where the page can't set cookies. */
  readonly hasNote: boolean
}

/** It concerns the clients of this server, and those that have this route. */
interface Message extends Logout {
  readonly server: string
  readonly hasEnded: boolean
}

interface Client {
  readonly server: string
  /** The routes for which the application has made an atom. */
  readonly routes: ReadonlySet<string>
  readonly reconnect: (registry: AtomRegistry) => void
}

/** The part that one tab has in the logouts of a client. */
class Logouts {
  state: LogoutState = "idle"
  onChange: (() => void) | undefined
  private running: AbortController | undefined
  private readonly client: Client
  private readonly tell: (message: Message) => void

  constructor(get: Atom.AtomContext, client: Client) {
    this.client = client
    this.tell = openChannel(get, "weft logout", (message: Message) => {
      if (message.server !== client.server && !client.routes.has(message.route)) return
      // Usually the first tab's request succeeds, so this tab waits before it sends its own.
      if (!message.hasEnded) this.run(Effect.delay(this.repeat(message), pauseMillis))
      // This tab has missed the start, and may have connected with the old cookie.
      else if (this.state === "idle") client.reconnect(get.registry)
      else this.stop()
    })
    onPage(get, "pageshow", () => this.resume())
    get.addFinalizer(() => this.running?.abort())
    this.resume()
  }

  start(route: string): void {
    if (this.state !== "idle") return
    setCookie(noteOf(route), noteSeconds)
    const logout = { route, hasNote: hasCookie(noteOf(route)) }
    this.tell({ ...logout, server: this.client.server, hasEnded: false })
    this.run(warnOnLeave(this.repeat(logout)))
  }

  /** Continues a logout that has left its note. */
  resume(): void {
    const route = [...this.client.routes].find((each) => hasCookie(noteOf(each)))
    if (route !== undefined) this.run(this.repeat({ route, hasNote: true }))
  }

  private repeat({ hasNote, route }: Logout): Effect.Effect<void> {
    const note = noteOf(route)
    return Effect.gen({ self: this }, function* () {
      // Without the note, the session's cookie may belong to the next login.
      while (!hasNote || hasCookie(note)) {
        if (yield* post(route)) {
          setCookie(note, 0)
          return this.tell({ route, hasNote, server: this.client.server, hasEnded: true })
        }
        this.show("retrying")
        yield* Effect.sleep(pauseMillis)
      }
    })
  }

  private run(logOut: Effect.Effect<void>): void {
    if (this.state !== "idle") return
    const { signal } = (this.running = new AbortController())
    this.show("sending")
    Effect.runFork(
      Effect.map(logOut, () => this.stop()),
      { signal }
    )
  }

  private stop(): void {
    this.running?.abort()
    this.show("idle")
  }

  private show(state: LogoutState): void {
    this.state = state
    this.onChange?.()
  }
}

/** `server` identifies the client among those of other tabs. */
export const logoutsOf = (server: string, reconnect: Client["reconnect"]) => {
  const routes = new Set<string>()
  const current = Atom.keepAlive(
    Atom.readable((get) => {
      const logouts = new Logouts(get, { server, routes, reconnect })
      logouts.onChange = () => get.setSelf({ logouts })
      return { logouts }
    })
  )
  const atomOf = (route: string): Atom.Writable<LogoutState, void> => {
    routes.add(route)
    // A module that loads late may make this atom after the client has connected.
    const resumed = Atom.keepAlive(Atom.readable((get) => get.once(current).logouts.resume()))
    const atom = Atom.writable(
      (get) => {
        get(resumed)
        return get(current).logouts.state
      },
      (context, _: void) => context.get(current).logouts.start(route)
    )
    return Atom.withServerValue(atom, (): LogoutState => "idle")
  }
  return { atomOf, isUnderWay: Atom.map(current, ({ logouts }) => logouts.state !== "idle") }
}
