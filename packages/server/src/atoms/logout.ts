/**
 * Makes the atom that logs a user out. Only the server can end a session, and it may be out of reach. So the page first
 * drops its pending mutations and its results, and then asks the server until that succeeds.
 *
 * The other tabs drop theirs, too. Otherwise one of them could reconnect before the logout arrives, and send its
 * mutations.
 */
import * as Effect from "effect/Effect"
import * as Atom from "effect/reactivity/Atom"
import { warnOnLeave } from "./warnOnLeave.ts"

export type LogoutState = "idle" | "sending" | "retrying"

const timeoutMillis = 5000
const pauseMillis = 1000

/** The WebSocket sends the cookie to another origin, too. A route that gets none would confirm, and end nothing. */
const request = { method: "POST", credentials: "include", headers: { accept: "application/json" } } as const

/** Returns whether the session is gone. Status 401 means that there was none, perhaps because of an earlier request. */
const post = (url: string): Effect.Effect<boolean> =>
  Effect.tryPromise((signal) => fetch(url, { ...request, signal })).pipe(
    Effect.timeout(timeoutMillis),
    Effect.match({ onFailure: () => false, onSuccess: ({ ok, status }) => ok || status === 401 })
  )

export const logoutAtom = (runtime: Atom.Atom<unknown>, url: string): Atom.Writable<LogoutState, void> => {
  const state = Atom.keepAlive(Atom.make<LogoutState>("idle"))
  const start = Atom.keepAlive(
    Atom.readable((get) => {
      const { registry } = get
      const reconnect = () => registry.refresh(runtime)
      const [tabs, disposed] = [new BroadcastChannel(`weft logout ${url}`), new AbortController()]
      tabs.addEventListener("message", reconnect)
      get.addFinalizer(() => {
        tabs.close()
        disposed.abort()
      })
      const reconnectAll = () => {
        reconnect()
        tabs.postMessage(undefined)
      }
      const logOut = Effect.gen(function* () {
        registry.set(state, "sending")
        reconnectAll()
        while (!(yield* post(url))) {
          registry.set(state, "retrying")
          yield* Effect.sleep(pauseMillis)
        }
        // A tab may have connected with the old cookie meanwhile.
        reconnectAll()
        registry.set(state, "idle")
      })
      return () => Effect.runFork(warnOnLeave(logOut), { signal: disposed.signal })
    })
  )
  const atom = Atom.writable(
    (get) => {
      get(start)
      return get(state)
    },
    (context, _: void) => void (context.get(state) === "idle" && context.get(start)())
  )
  return Atom.withServerValue(atom, (): LogoutState => "idle")
}
