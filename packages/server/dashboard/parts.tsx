/** The pieces that all views of the dashboard use. Stored values only ever become text, never markup. */
import type { ComponentChildren } from "preact"
import { useEffect, useLayoutEffect, useRef, useState } from "preact/hooks"
import { type CallResult, type Call, call, notResponding } from "./client.ts"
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
  const isControl = event.target instanceof Element && event.target.closest("a, button, dialog") !== null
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
              <tr
                key={keyOf(row, index)}
                class={to && "linked"}
                data-target={to}
                onClick={to === undefined ? undefined : followRow(to)}
              >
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

/** Keeps the `dialog` that gets this ref open. */
const useModal = () => {
  const dialog = useRef<HTMLDialogElement>(null)
  useLayoutEffect(() => {
    const element = dialog.current!
    element.showModal()
    // This returns the focus to where it was.
    return () => element.close()
  }, [])
  return dialog
}

/** Details beside a list. Escape, the button and a click outside lead to `back`. */
export const Panel = ({ back, children, title }: Children & { readonly title: string; readonly back: string }) => {
  const dialog = useModal()
  return (
    <dialog
      ref={dialog}
      aria-label={title}
      onCancel={(event) => {
        event.preventDefault()
        if (event.target === dialog.current) go(back)
      }}
      // The address decides whether the panel is open, but a second Escape closes it in any case.
      onClose={() => dialog.current?.isConnected && dialog.current.showModal()}
      // The second half of a double click on a row must not close its panel.
      onMouseDown={({ detail, target }) => target === dialog.current && detail < 2 && go(back)}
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

export type Message = { readonly text: string; readonly tone: Tone }

const listeners = new Set<(message: Message | undefined) => void>()
let timer: ReturnType<typeof setTimeout> | undefined

/** Tells what a button has done. All but good news stays until the next message, or a click. */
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

export interface ActionProps<A> extends Children {
  readonly run: Call<A>
  /** Tells what the call has done. A plain text is good news. */
  readonly done: (result: A) => string | Message
  /** Asks this first. It must name the target. "Yes" does what `run` did when the question was asked. */
  readonly confirm?: string | undefined
  /** What the button does to what, as JSON. A change withdraws the question. Default: `confirm`. */
  readonly target?: unknown
  readonly disabled?: boolean | undefined
  readonly class?: string
}

/** For a call that has found its target changed or gone. */
export const unchanged = (why: string): Message => ({ text: `${why} Nothing was changed.`, tone: "warn" })

interface QuestionProps {
  readonly text: string
  readonly class: string
  readonly answer: (isYes: boolean) => void
}

/** A dialog stays in its place while the rows behind it move. */
const Question = ({ answer, text, ...props }: QuestionProps) => (
  <dialog ref={useModal()} class="question" role="alertdialog" aria-label={text} onCancel={() => answer(false)}>
    <p>{text}</p>
    <p class="buttons">
      <button type="button" class={props.class} data-target="yes" onClick={() => answer(true)}>
        Yes
      </button>
      <button type="button" autofocus onClick={() => answer(false)}>
        No
      </button>
    </p>
  </dialog>
)

/** A button that changes the store. `steady.ts` guards it against clicks that were meant for something else. */
export const Action = <A,>(props: ActionProps<A>) => {
  const target = JSON.stringify(props.target ?? props.confirm ?? "")
  const [isBusy, setBusy] = useState(false)
  const [asked, setAsked] = useState<ActionProps<A>>()
  const isAsking = useRef(false)
  const ask = (question: ActionProps<A> | undefined) => {
    isAsking.current = question !== undefined
    setAsked(question)
  }
  useLayoutEffect(
    () => () => {
      if (!isAsking.current) return
      ask(undefined)
      notify(unchanged("The question was withdrawn, because its subject has changed."))
    },
    [target]
  )
  const start = async ({ done, run }: ActionProps<A>) => {
    setBusy(true)
    const { problem, value } = await call(run)
    setBusy(false)
    if (problem === notResponding)
      return notify({ text: `${problem}. The change may have been made, so look before you repeat it.`, tone: "bad" })
    const message = problem === undefined ? done(value!) : ({ text: problem, tone: "bad" } as const)
    notify(typeof message === "string" ? { text: message, tone: "good" } : message)
  }
  const answer = (isYes: boolean) => {
    ask(undefined)
    if (isYes) void start(asked!)
  }
  return (
    <>
      <button
        type="button"
        class={props.class}
        // The end of the work is a change, too.
        data-target={`${isBusy} ${target}`}
        disabled={isBusy || props.disabled}
        onClick={() => (props.confirm === undefined ? start(props) : ask(props))}
      >
        {isBusy ? "Working…" : props.children}
      </button>
      {asked && <Question text={asked.confirm!} class={asked.class ?? "primary"} answer={answer} />}
    </>
  )
}
