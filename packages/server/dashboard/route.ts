/** The URL says all that it shows, so every view can be shared: `#jobs?queue=mails&state=dead`. */
import { useEffect, useState } from "preact/hooks"

export type View =
  | "overview"
  | "jobs"
  | "workflows"
  | "data"
  | "locks"
  | "clients"
  | "transactions"
  | "conflicts"
  | "load"

type Name =
  | "queue"
  | "state"
  | "job"
  | "execution"
  | "message"
  | "name"
  | "section"
  | "search"
  | "by"
  | "order"
  | "reverse"
  | "entry"
  | "cursor"
  | "value"
  | "error"
  | "group"
  | "span"
  | "key"

export type Params = { readonly [N in Name]?: string | undefined }

export const link = (view: View, params: Params = {}): string => {
  const given = Object.entries(params).filter((pair): pair is [string, string] => pair[1] !== undefined)
  return given.length === 0 ? `#${view}` : `#${view}?${new URLSearchParams(given)}`
}

export const go = (to: string): void => void (location.hash = to)

const read = (): { readonly view: string; readonly params: Params } => {
  const [, view, query] = /^#?([^?]*)\??(.*)$/s.exec(location.hash)!
  return { view: view || "overview", params: Object.fromEntries(new URLSearchParams(query)) }
}

export const useRoute = () => {
  const [route, setRoute] = useState(read)
  useEffect(() => {
    const moved = () => setRoute(read())
    addEventListener("hashchange", moved)
    moved()
    return () => removeEventListener("hashchange", moved)
  }, [])
  return route
}
