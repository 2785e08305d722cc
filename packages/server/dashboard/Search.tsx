/** The search of a list of jobs or dead letters: its form, its count, and the place of the buttons for all matches. */
import type { ComponentChildren } from "preact"
import { useLayoutEffect, useState } from "preact/hooks"
import type { Found } from "../src/protocol/operators/AdminResponses.ts"
import { count, some } from "./format.ts"
import { type Tab, Tabs } from "./parts.tsx"
import { go, link, type Params, type View } from "./route.ts"

type Name = keyof Params

/** The texts that are not empty, by the names of their fields. */
type Terms<N extends Name> = { readonly [Each in N]?: string }

export interface Search<N extends Name = Name> {
  /** Those of the address. */
  readonly terms: Terms<N>
  readonly isActive: boolean
  /** Whether the form shows `terms`. If not, a button would seem to apply to what is typed. */
  readonly isSubmitted: boolean
  readonly form: ComponentChildren
  /** Leads to the whole list. */
  readonly withoutTerms: string
}

/** `hints` has the placeholder of each field, by its name in the address. */
export const useSearch = <N extends Name>(view: View, here: Params, hints: Terms<N>): Search<N> => {
  // The casts are right, because all names come from `hints`.
  const names = Object.keys(hints) as Array<N>
  const termsIn = (params: Params) =>
    Object.fromEntries(names.flatMap((name) => (params[name] ? [[name, params[name]]] : []))) as Terms<N>
  const linkTo = (to: Terms<N>) =>
    link(view, { ...here, ...Object.fromEntries(names.map((name) => [name, to[name]])), cursor: undefined })
  const terms = termsIn(here)
  const [typed, setTyped] = useState(terms)
  useLayoutEffect(() => setTyped(terms), [JSON.stringify(terms)])
  const submit = (event: Event) => {
    event.preventDefault()
    const given = termsIn(Object.fromEntries(names.map((name) => [name, typed[name]?.trim()])))
    setTyped(given)
    go(linkTo(given))
  }
  const form = (
    <form class="search several" role="search" onSubmit={submit}>
      {names.map((name) => (
        <input
          key={name}
          type="search"
          name={name}
          aria-label={hints[name]}
          placeholder={hints[name]}
          value={typed[name] ?? ""}
          onInput={({ currentTarget }) => setTyped(termsIn({ ...typed, [name]: currentTarget.value }))}
          autocomplete="off"
          autocapitalize="off"
        />
      ))}
      <button type="submit">Find</button>
    </form>
  )
  const isSubmitted = JSON.stringify(typed) === JSON.stringify(terms)
  return { terms, isActive: Object.keys(terms).length > 0, isSubmitted, form, withoutTerms: linkTo({}) }
}

/** For a question: `value “bob”`. */
export const termsInWords = (terms: Readonly<Record<string, string>>): ReadonlyArray<string> =>
  Object.entries(terms).map(([name, text]) => `${name} “${text}”`)

interface Props {
  readonly search: Search
  /** Only the first page has it. */
  readonly found: Found | undefined
}

/** Above a search, the count of the current tab says how many of its rows match: `30 of 60`. */
export const SearchedTabs = ({ found, search, tabs }: Props & { readonly tabs: ReadonlyArray<Tab> }) => {
  const part = found === undefined ? "some" : `${found.hasMore ? "over " : ""}${count(found.count)}`
  return (
    <Tabs
      tabs={tabs.map((tab) => (tab.isCurrent && search.isActive ? { ...tab, count: `${part} of ${tab.count}` } : tab))}
    />
  )
}

interface MatchesProps extends Props {
  /** What a row is, such as `job`. */
  readonly noun: string
  /** Describes the list without a search. */
  readonly whole: string
  readonly children: ComponentChildren
}

const inWords = (found: Found | undefined, noun: string): string =>
  found === undefined
    ? `Matching ${noun}s`
    : `${found.hasMore ? "more than " : ""}${some(found.count, `matching ${noun}`)}`

/** Says what the list has, beside the buttons that change all of it. */
export const Matches = ({ children, found, noun, search, whole }: MatchesProps) => (
  <div class="found">
    <span class="muted">
      {!search.isSubmitted ? "Press Find to apply the search." : search.isActive ? inWords(found, noun) : whole}
      {search.isActive && [
        " · ",
        <a key="all" href={search.withoutTerms}>
          Show all
        </a>
      ]}
    </span>
    <span class="buttons">{children}</span>
  </div>
)
