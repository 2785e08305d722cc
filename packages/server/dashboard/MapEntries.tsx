/** The entries of a map: in the order of their keys or of an index, or those that a search finds. */
import { useEffect, useRef, useState } from "preact/hooks"
import type { By, Rows, Section } from "../src/protocol/operators/AdminResponses.ts"
import { timeZone } from "./format.ts"
import { MapSearch } from "./MapSearch.tsx"
import { Alert } from "./parts.tsx"
import { go, link, type Params } from "./route.ts"
import { EntryTable } from "./rows.tsx"
import { useValues, Values } from "./secrets.tsx"

/** In the address, an index has a prefix, because one may be called `key`. */
const indexPrefix = "index:"
const byOf = (by = "key"): By => (by.startsWith(indexPrefix) ? { index: by.slice(indexPrefix.length) } : "key")

interface Controls {
  readonly here: Params
  readonly indexes: ReadonlyArray<string>
}

const Orders = ({ indexes }: Pick<Controls, "indexes">) => (
  <>
    <option value="key">by key</option>
    {indexes.map((index) => (
      <option key={index} value={indexPrefix + index}>
        by {index}
      </option>
    ))}
  </>
)

const SearchForm = ({ here, indexes, onRepeat }: Controls & { readonly onRepeat: () => void }) => {
  const form = useRef<HTMLFormElement>(null)
  const input = useRef<HTMLInputElement>(null)
  // On a phone, the keyboard would hide the data.
  useEffect(() => void (matchMedia("(pointer: fine)").matches && input.current!.focus()), [])
  useEffect(() => void (input.current!.value = here.search ?? ""), [here.search])
  const submit = (event: Event) => {
    event.preventDefault()
    const given = new FormData(form.current!)
    const [search, by] = ["search", "by"].map((name) => String(given.get(name) ?? "") || undefined)
    if (search === here.search && by === here.by) onRepeat()
    go(link("data", { ...here, search, by, cursor: undefined }))
  }
  return (
    <form class="search" role="search" ref={form} onSubmit={submit}>
      <input
        ref={input}
        type="search"
        name="search"
        aria-label="Find"
        autocomplete="off"
        autocapitalize="off"
        placeholder={here.by === undefined ? "Text in a key or value, or field=value" : "Starts with"}
      />
      <select name="by" aria-label="Where to look" value={here.by ?? ""} onChange={submit}>
        <option value="">anywhere</option>
        <Orders indexes={indexes} />
      </select>
      <button type="submit">Find</button>
    </form>
  )
}

/** A search by an index has the order of that index. */
const OrderChoice = ({ here, indexes }: Controls) => {
  const change = (to: Params) => go(link("data", { ...here, ...to, cursor: undefined }))
  return (
    <div class="order">
      <span class="muted">Order</span>
      {here.search === undefined && indexes.length > 0 && (
        <select
          aria-label="Order"
          value={here.order ?? "key"}
          onChange={({ currentTarget }) => change({ order: currentTarget.value })}
        >
          <Orders indexes={indexes} />
        </select>
      )}
      <select
        aria-label="Direction"
        value={here.reverse ?? ""}
        onChange={({ currentTarget }) => change({ reverse: currentTarget.value || undefined })}
      >
        <option value="">ascending</option>
        <option value="yes">descending</option>
      </select>
    </div>
  )
}

const whyEmpty = ({ needsSecrets, next, warning }: Rows, { search }: Params, by: By): string => {
  if (needsSecrets === true) return "The keys of this index may come from Redacted fields. Show the secrets to use it."
  if (next !== undefined) return "No match on this page. The search goes on with the next one."
  if (search !== undefined && warning !== undefined) return "Nothing found."
  if (search !== undefined) return `Nothing starts with “${search}”. Search is case-sensitive.`
  return by === "key" ? "Nothing here." : "No entry has a key in this index."
}

interface Props {
  readonly collection: string
  readonly section: Section
  readonly here: Params
}

const Listed = ({
  collection,
  here,
  indexes,
  onIndexes,
  section
}: Props & Controls & { readonly onIndexes: (names: ReadonlyArray<string>) => void }) => {
  const { cursor, search } = here
  const by = byOf(search === undefined ? here.order : here.by)
  const question = { collection, section: section.name, cursor, search, by, reverse: here.reverse !== undefined }
  const result = useValues(question, (admin, asked) => admin["Admin.rows"]({ ...asked, timeZone }))
  const names = result.value?.indexes
  useEffect(() => void (names && onIndexes(names)), [JSON.stringify(names)])
  return (
    <>
      <OrderChoice here={here} indexes={indexes} />
      <Values result={result} needsSecrets={result.value?.needsSecrets}>
        {(page) => (
          <>
            <Alert tone="warn">{page.warning}</Alert>
            <EntryTable rows={page.rows} here={here} next={page.next} empty={whyEmpty(page, here, by)} />
          </>
        )}
      </Values>
    </>
  )
}

export const MapEntries = (props: Props) => {
  const { collection, here, section } = props
  const [known, setKnown] = useState<ReadonlyArray<string>>()
  const [repeats, setRepeats] = useState(0)
  // If the index of the address can't be read, no response names the indexes. The choice must still lead away from it.
  const chosen = [here.order, here.by].map((each) => byOf(each)).flatMap((by) => (by === "key" ? [] : [by.index]))
  const indexes = known ?? [...new Set(chosen)]
  return (
    <>
      <SearchForm here={here} indexes={indexes} onRepeat={() => setRepeats(repeats + 1)} />
      {here.search && here.by === undefined ? (
        <MapSearch
          key={`${repeats} ${here.search}`}
          collection={collection}
          text={here.search}
          size={section.count}
          here={here}
          onIndexes={setKnown}
        />
      ) : (
        <Listed {...props} indexes={indexes} onIndexes={setKnown} />
      )}
    </>
  )
}
