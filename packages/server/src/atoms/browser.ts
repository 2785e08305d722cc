/** What atoms need from the browser: its other tabs, the page's events, and cookies. Other runtimes may lack each. */
import * as Atom from "effect/reactivity/Atom"

const page: Partial<EventTarget> & { readonly document?: { cookie: string; readonly baseURI?: string } } =
  globalThis as object

type Channel = InstanceType<typeof BroadcastChannel> & { readonly unref?: () => unknown }

export const isInPage = (): boolean => page.document !== undefined

/** The address against which `fetch` resolves a relative one. */
export const baseUrl = (): string | undefined => page.document?.baseURI

/** Listens to the other tabs of this origin, as long as the atom lives. Returns the function that sends to them. */
export const openChannel = <M>(get: Atom.AtomContext, name: string, listener: (message: M) => void) => {
  let channel: Channel | undefined = "BroadcastChannel" in page ? new BroadcastChannel(name) : undefined
  // In Node, a channel would keep the process alive.
  channel?.unref?.()
  channel?.addEventListener("message", (event) => listener((event as MessageEvent).data))
  get.addFinalizer(() => {
    channel?.close()
    channel = undefined
  })
  return (message: M): void => channel?.postMessage(message)
}

/** Listens as long as the atom lives. `persisted`: the page enters or leaves the back/forward cache. */
export const onPage = (
  get: Atom.AtomContext,
  type: "pagehide" | "pageshow",
  listener: (persisted: boolean) => void
) => {
  const onEvent = (event: Event & { readonly persisted?: boolean }) => listener(event.persisted === true)
  page.addEventListener?.(type, onEvent)
  get.addFinalizer(() => page.removeEventListener?.(type, onEvent))
}

/** Whether the page is in the back/forward cache. It misses logouts there, and Back shows it as it was. */
export const isPageCached: Atom.Atom<boolean> = Atom.keepAlive(
  Atom.readable((get) => {
    onPage(get, "pagehide", (persisted) => get.setSelf(persisted))
    onPage(get, "pageshow", () => get.setSelf(false))
    return false
  })
)

/** A sandboxed frame throws at each use of its cookies. */
const withCookies = <A>(use: (document: { cookie: string }) => A): A | undefined => {
  try {
    return page.document && use(page.document)
  } catch {
    return undefined
  }
}

export const hasCookie = (name: string): boolean =>
  withCookies(({ cookie }) => cookie.split("; ").includes(`${name}=1`)) === true

/** With 0 seconds, it removes the cookie. */
export const setCookie = (name: string, seconds: number): void =>
  void withCookies((document) => (document.cookie = `${name}=1; Path=/; SameSite=Lax; Max-Age=${seconds}`))
