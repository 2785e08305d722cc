/** The URL says all that it shows, so every view can be shared: `#jobs?queue=mails&state=dead`. */
import { useEffect, useLayoutEffect, useState } from "preact/hooks"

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
  | "subscription"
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

/** What a person must confirm before the address changes. */
let leaveQuestion: string | undefined

/** Unsaved work keeps the page as it is, without a question. */
export const reloadUnlessUnsaved = (): void => void (leaveQuestion === undefined && location.reload())

/** While there is a `question`, the page asks it before it shows anything else, reloads or closes. */
export const useLeaveQuestion = (question: string | undefined): void =>
  useLayoutEffect(() => {
    if (question === undefined) return undefined
    const ask = (event: Event) => event.preventDefault()
    leaveQuestion = question
    addEventListener("beforeunload", ask)
    return () => {
      leaveQuestion = undefined
      removeEventListener("beforeunload", ask)
    }
  }, [question])

export const useRoute = () => {
  const [route, setRoute] = useState(read)
  useEffect(() => {
    const moved = ({ oldURL }: HashChangeEvent) =>
      leaveQuestion === undefined || confirm(leaveQuestion) ? setRoute(read()) : history.pushState(null, "", oldURL)
    addEventListener("hashchange", moved)
    setRoute(read())
    return () => removeEventListener("hashchange", moved)
  }, [])
  return route
}
