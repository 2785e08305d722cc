/** The pieces that all views of the dashboard use. Stored values only ever become text, never markup. */
import type { ComponentChildren } from "preact"
import { useEffect, useLayoutEffect, useRef, useState } from "preact/hooks"
import { type CallResult, type Call, call } from "./client.ts"
import { relative, shortIds, time } from "./format.ts"
import { go } from "./route.ts"

type Children = { readonly children?: ComponentChildren }

export type Tone = "good" | "warn" | "bad" | "plain"

export const Badge = ({ children, tone = "plain" }: Children & { readonly tone?: Tone | undefined }) => (
  <span class={`badge ${tone}`}>{children}</span>
)

export const Empty = ({ children }: Children) => <p class="empty">{children}</p>

export const Alert = ({ children, tone = "bad" }: Children & { readonly tone?: Tone }) =>
  children === undefined ? null : (
    <p role={tone === "bad" ? "alert" : "status"} class={`alert ${tone}`}>
      {children}
    </p>
  )

/** Shows a response, and why it may be outdated. */
export const Loaded = <A,>({
  result,
  children
}: {
  result: CallResult<A>
  children: (value: A) => ComponentChildren
}) => (
  <>
    <Alert>{result.problem}</Alert>
    {result.value !== undefined ? children(result.value) : result.problem === undefined && <Empty>Loading…</Empty>}
  </>
)

/** The title of a view, and its buttons. */
export const Heading = ({ children, note, title }: Children & { title: string; note?: ComponentChildren }) => {
  useEffect(() => void (document.title = `${title} · Weft`), [title])
  return (
    <div class="heading">
      <h1>{title}</h1>
      <span class="muted">{note}</span>
      <span class="buttons">{children}</span>
    </div>
  )
}

export const Card = ({ children, title }: Children & { readonly title?: string }) => (
  <section class="card">
    {title !== undefined && <h2>{title}</h2>}
    {children}
  </section>
)

export const When = ({ millis }: { readonly millis: number | undefined }) =>
  millis === undefined ? null : <time title={time(new Date(millis))}>{relative(millis)}</time>

/** A text with its ids shortened. The tooltip has all of it. */
export const Short = ({ text }: { readonly text: string }) => <span title={text}>{shortIds(text)}</span>

/** For a column of the class `id`, which runs from right to left. */
export const Id = ({ id }: { readonly id: string }) => <bdi title={id}>{shortIds(id)}</bdi>

export interface Column<A> {
  readonly title: string
  readonly cell: (row: A) => ComponentChildren
  /** `number`: aligned right. `wide`: gets the rest of the width, and is cut. `extra`: left out on a phone. */
  readonly class?: string | undefined
}

interface TableProps<A> {
  readonly rows: ReadonlyArray<A>
  readonly columns: ReadonlyArray<Column<A>>
  readonly keyOf: (row: A, index: number) => string | number
  /** Where a row leads. Its first cell becomes the link. */
  readonly linkOf?: ((row: A) => string) | undefined
  readonly empty: ComponentChildren
}

/** A click anywhere in a row follows its link, unless it selects text or hits a control. */
const followRow = (to: string) => (event: MouseEvent) => {
  const isControl = event.target instanceof Element && event.target.closest("a, button") !== null
  if (!isControl && getSelection()?.isCollapsed !== false) go(to)
}

export const Table = <A,>({ columns, empty, keyOf, linkOf, rows }: TableProps<A>) =>
  rows.length === 0 ? (
    <Empty>{empty}</Empty>
  ) : (
    <div class="scroll">
      <table>
        <thead>
          <tr>
            {columns.map((column, i) => (
              <th key={i} scope="col" class={column.class}>
                {column.title}
              </th>
            ))}
          </tr>
        </thead>
        <tbody>
          {rows.map((row, index) => {
            const to = linkOf?.(row)
            return (
              <tr key={keyOf(row, index)} class={to && "linked"} onClick={to === undefined ? undefined : followRow(to)}>
                {columns.map((column, i) => (
                  <td key={i} class={column.class}>
                    {i === 0 && to !== undefined ? <a href={to}>{column.cell(row)}</a> : column.cell(row)}
                  </td>
                ))}
              </tr>
            )
          })}
        </tbody>
      </table>
    </div>
  )

/** The browser's own button leads one page back. */
export const Pages = ({ first, next }: { readonly first: string | undefined; readonly next: string | undefined }) =>
  (first ?? next) === undefined ? null : (
    <nav class="pages" aria-label="Pages">
      {first !== undefined && (
        <a class="button" href={first}>
          First page
        </a>
      )}
      {next !== undefined && (
        <a class="button" href={next}>
          Next page
        </a>
      )}
    </nav>
  )

export interface Tab {
  readonly title: string
  readonly to: string
  readonly isCurrent: boolean
  readonly count?: string | undefined
  readonly tone?: Tone | undefined
}

export const Tabs = ({ tabs }: { readonly tabs: ReadonlyArray<Tab> }) => (
  <nav class="tabs" aria-label="Parts">
    {tabs.map(({ count, isCurrent, title, to, tone }) => (
      <a key={title} href={to} aria-current={isCurrent ? "page" : undefined}>
        {title} {count !== undefined && <Badge tone={tone}>{count}</Badge>}
      </a>
    ))}
  </nav>
)

/** Details beside a list. Escape, the button and a click outside lead to `back`. */
export const Panel = ({ back, children, title }: Children & { readonly title: string; readonly back: string }) => {
  const dialog = useRef<HTMLDialogElement>(null)
  useLayoutEffect(() => {
    const element = dialog.current!
    element.showModal()
    // This returns the focus to the row.
    return () => element.close()
  }, [])
  return (
    <dialog
      ref={dialog}
      aria-label={title}
      onCancel={() => go(back)}
      onMouseDown={({ target }) => target === dialog.current && go(back)}
    >
      <div>
        <header>
          <h2>{title}</h2>
          <a class="button" href={back}>
            Close
          </a>
        </header>
        {children}
        <Notice />
      </div>
    </dialog>
  )
}

/** Names and values. Leaves out those without a value. */
export const Facts = ({ facts }: { readonly facts: Readonly<Record<string, ComponentChildren>> }) => (
  <dl class="facts">
    {Object.entries(facts).flatMap(([name, value]) =>
      value === undefined || value === false ? [] : [<dt key={name}>{name}</dt>, <dd key={`${name}:`}>{value}</dd>]
    )}
  </dl>
)

type Message = { readonly text: string; readonly tone: Tone }

const listeners = new Set<(message: Message | undefined) => void>()
let timer: ReturnType<typeof setTimeout> | undefined

/** Tells what a button has done. An error stays until the next message, or a click. */
export const notify = (message: Message | undefined): void => {
  clearTimeout(timer)
  for (const listener of listeners) listener(message)
  if (message?.tone === "good") timer = setTimeout(() => notify(undefined), 6_000)
}

export const Notice = () => {
  const [message, setMessage] = useState<Message>()
  useEffect(() => {
    listeners.add(setMessage)
    return () => void listeners.delete(setMessage)
  }, [])
  return (
    <output class="notice" onClick={() => notify(undefined)}>
      {message && <span class={message.tone}>{message.text}</span>}
    </output>
  )
}

interface ActionProps<A> extends Children {
  readonly run: Call<A>
  readonly done: (result: A) => string
  /** Asks this first, in the place of the button. */
  readonly confirm?: string | undefined
  readonly class?: string
}

/** A button that changes the store. */
export const Action = <A,>({ children, confirm, done, run, ...props }: ActionProps<A>) => {
  const [state, setState] = useState<"idle" | "asking" | "busy">("idle")
  const button = useRef<HTMLButtonElement>(null)
  useEffect(() => void (state === "asking" && button.current?.focus()), [state])
  const start = async () => {
    setState("busy")
    const { problem, value } = await call(run)
    setState("idle")
    notify(problem === undefined ? { text: done(value!), tone: "good" } : { text: problem, tone: "bad" })
  }
  return state === "asking" ? (
    <span class="confirm" role="group" aria-label={confirm}>
      {confirm}
      <button type="button" class={props.class ?? "primary"} onClick={start}>
        Yes
      </button>
      <button type="button" ref={button} onClick={() => setState("idle")}>
        No
      </button>
    </span>
  ) : (
    <button
      type="button"
      class={props.class}
      disabled={state === "busy"}
      onClick={confirm === undefined ? start : () => setState("asking")}
    >
      {state === "busy" ? "Working…" : children}
    </button>
  )
}
