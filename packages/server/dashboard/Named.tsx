/** Narrows a long list of queues or collections by their names, and shows it in pages. */
import type { ComponentChildren } from "preact"
import { pageRows } from "../src/protocol/operators/AdminResponses.ts"
import { count } from "./format.ts"
import { Empty, Pages } from "./parts.tsx"
import { link, type Params, type View } from "./route.ts"

interface Props<A> {
  readonly all: ReadonlyArray<A>
  /** The view that has the whole list. */
  readonly view: View
  /** Those of that view. Without them, this shows the first few, and a link to it. */
  readonly params: Params | undefined
  readonly children: (shown: ReadonlyArray<A>) => ComponentChildren
}

/** Rows of a list that needs no search. */
const few = 12

export const Named = <A extends { readonly name: string }>({ all, children, params, view }: Props<A>) => {
  if (all.length <= few) return <>{children(all)}</>
  if (params === undefined) {
    return (
      <>
        {children(all.slice(0, few))}
        <nav class="pages" aria-label="More">
          <a class="button" href={link(view)}>
            All {count(all.length)}
          </a>
        </nav>
      </>
    )
  }
  const found = all.filter(({ name }) => name.toLowerCase().includes(params.search?.trim().toLowerCase() ?? ""))
  // The list may have shrunk since the link to this page was made.
  const from = Number(params.cursor) < found.length ? Number(params.cursor) : 0
  const to = (more: Params) => link(view, { ...params, cursor: undefined, ...more })
  return (
    <>
      <div class="search" role="search">
        <input
          type="search"
          aria-label="Find by name"
          placeholder={`Find among ${count(all.length)} by name`}
          autocapitalize="off"
          defaultValue={params.search}
          onInput={({ currentTarget }) => location.replace(to({ search: currentTarget.value || undefined }))}
        />
      </div>
      {found.length === 0 ? <Empty>No name contains that.</Empty> : children(found.slice(from, from + pageRows))}
      <Pages
        first={from > 0 ? to({}) : undefined}
        next={from + pageRows < found.length ? to({ cursor: `${from + pageRows}` }) : undefined}
      />
    </>
  )
}
