/** The pieces that all views of the dashboard use. Stored values only ever become text, never markup. */
import type { ComponentChildren } from "preact"
import { useEffect, useLayoutEffect, useRef, useState } from "preact/hooks"
import { causesOf } from "../src/protocol/operators/AdminResponses.ts"
import { askOnce, type CallResult, type Call, call, loginEnded, notResponding, refreshed } from "./client.ts"
import { relative, shortIds, time } from "./format.ts"
import { go, link, type Params, type View } from "./route.ts"

type Children = { readonly children?: ComponentChildren }

export type Tone = "good" | "warn" | "bad" | "plain"

export const Badge = ({ children, tone = "plain" }: Children & { readonly tone?: Tone | undefined }) => (
  <span class={`badge ${tone}`}>{children}</span>
)

export const Empty = ({ children }: Children) => <p class="empty">{children}</p>

/** The page stays after its login only for unsaved work, which a login in this tab would lose. */
const LoginLink = () => (
  <>
    {"\n"}
    To keep what you have typed,{" "}
    <a href="login" target="_blank">
      log in again in a new tab
    </a>
    , and come back.
  </>
)

export const Alert = ({ children, tone = "bad" }: Children & { readonly tone?: Tone }) =>
  children === undefined ? null : (
    <p role={tone === "bad" ? "alert" : "status"} class={`alert ${tone}`}>
      {children}
      {children === loginEnded && <LoginLink />}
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

/** The message of a failure with its root cause first, because a list cuts off the rest. */
export const Causes = ({ failure, isExpected = false }: { failure: string | undefined; isExpected?: boolean }) => {
  const [root, ...outer] = causesOf(failure)
  return (
    <span class={isExpected ? "muted" : "bad"} title={failure}>
      {root}
      {outer.length > 0 && <span class="muted"> · {outer.join(" · ")}</span>}
    </span>
  )
}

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

const hasSelection = (): boolean => getSelection()?.isCollapsed === false

/** A click anywhere in a row follows its link, unless it selects text, or hits a control or a question of that row. */
const followRow = (to: string) => (event: MouseEvent) => {
  // An answer removes its question from the page before the click arrives here. The path of the event still has it.
  const path = event.composedPath()
  const inRow = path.slice(0, path.indexOf(event.currentTarget!))
  const isControl = inRow.some((each) => each instanceof Element && each.matches("a, button, dialog"))
  if (!isControl && !hasSelection()) go(to)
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

/** Where a page of a list is, and the cursor of the next one. */
export interface Page {
  readonly view: View
  readonly here: Params
  readonly next: string | undefined
}

/** One page of a list. `empty` speaks of the whole list, so a later page that has lost its rows does not show it. */
export const PagedTable = <A,>({ empty, here, next, view, ...table }: TableProps<A> & Page) => {
  const to = (cursor: string | undefined) => link(view, { ...here, cursor })
  const isBeyondEnd = here.cursor !== undefined && next === undefined
  return (
    <>
      <Table
        {...table}
        empty={isBeyondEnd ? "This page has no more rows. The list may have some on earlier pages." : empty}
      />
      <Pages first={here.cursor && to(undefined)} next={next && to(next)} />
    </>
  )
}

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

/** What the last button has done, and whether a click has been ignored since. */
interface Notices {
  readonly outcome?: Message | undefined
  readonly hasIgnoredClick?: boolean
}

/** News and warnings describe a state that passes. An error stays until the person goes on. */
const noticeMillis = { good: 6_000, plain: 6_000, warn: 15_000 }

const listeners = new Set<(notices: Notices) => void>()
let notices: Notices = {}
let timer: ReturnType<typeof setTimeout> | undefined

const show = (next: Notices): void => {
  clearTimeout(timer)
  notices = next
  for (const listener of listeners) listener(next)
  const tone = next.outcome?.tone ?? "plain"
  if (tone !== "bad" && (next.outcome ?? next.hasIgnoredClick)) timer = setTimeout(() => show({}), noticeMillis[tone])
}

/** Tells what a button has done. The next action, another view or panel, and a click on the notice end it. */
export const notify = (outcome: Message | undefined): void => show(outcome === undefined ? {} : { ...notices, outcome })

/** The click may be the second one on a button, so this stands beside the outcome of the first, whichever comes first. */
export const notifyOfIgnoredClick = (): void => show({ ...notices, hasIgnoredClick: true })

export const Notice = () => {
  const [{ hasIgnoredClick, outcome }, setNotices] = useState<Notices>({})
  useEffect(() => {
    listeners.add(setNotices)
    return () => void listeners.delete(setNotices)
  }, [])
  return (
    <output class="notice" onClick={() => hasSelection() || notify(undefined)}>
      {outcome && <span class={outcome.tone}>{outcome.text}</span>}
      {hasIgnoredClick && (
        <span class="muted">Your last click was ignored: its target had only just appeared or moved.</span>
      )}
    </output>
  )
}

/** What a button does. */
export interface Deed<A> {
  readonly run: Call<A>
  /** Tells what the call has done. A plain text is good news. */
  readonly done: (result: A) => string | Message
  /** Asks this first. It must name the target. "Yes" does what `run` did when the question was asked. */
  readonly confirm?: string | undefined
}

export interface ButtonProps extends Children {
  /** What the button does to what, as JSON. A change withdraws the question. Default: `confirm`. */
  readonly target?: unknown
  readonly disabled?: boolean | undefined
  readonly class?: string
}

export type ActionProps<A> = ButtonProps & Deed<A>

/** For a question that needs a count. `count` returns the deed, or why there is nothing to do. */
type CountingProps<A> = ButtonProps & { readonly count: Call<Deed<A> | Message> }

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

const outcomeOf = <A,>({ problem, value }: CallResult<A>, done: Deed<A>["done"]): Message => {
  if (problem === notResponding)
    return { text: `${problem}. The change may have been made, so look before you repeat it.`, tone: "bad" }
  const outcome = problem === undefined ? done(value!) : ({ text: problem, tone: "bad" } as const)
  return typeof outcome === "string" ? { text: outcome, tone: "good" } : outcome
}

/** A button that changes the store. `steady.ts` guards it against clicks that were meant for something else. */
export const Action = <A,>(props: ActionProps<A> | CountingProps<A>) => {
  const target = JSON.stringify(props.target ?? ("confirm" in props && props.confirm))
  const [work, setWork] = useState<"Counting…" | "Working…">()
  const [asked, setAsked] = useState<Deed<A>>()
  /** Set from the click until the answer. */
  const asking = useRef<AbortController>(undefined)
  const endQuestion = () => {
    asking.current?.abort()
    asking.current = undefined
    setAsked(undefined)
  }
  useLayoutEffect(
    () => () => {
      if (asking.current === undefined) return
      endQuestion()
      notify(unchanged("The question was withdrawn, because its subject has changed."))
    },
    [target]
  )
  const start = async ({ done, run }: Deed<A>) => {
    notify(undefined)
    setWork("Working…")
    notify(outcomeOf(await call(run), done))
    // Until then the page shows the old state, and a second click would repeat the call.
    await refreshed()
    setWork(undefined)
  }
  const press = async () => {
    if (!("count" in props) && props.confirm === undefined) return start(props)
    notify(undefined)
    const { signal } = (asking.current = new AbortController())
    if (!("count" in props)) return setAsked(props)
    setWork("Counting…")
    const { problem, value } = await askOnce(props.count, signal)
    setWork(undefined)
    if (signal.aborted) return
    if (value !== undefined && "run" in value) return setAsked(value)
    endQuestion()
    notify(value ?? { text: problem!, tone: "bad" })
  }
  const answer = (isYes: boolean) => {
    endQuestion()
    if (isYes) void start(asked!)
  }
  return (
    <>
      <button
        type="button"
        class={props.class}
        // The end of the work is a change, too.
        data-target={`${work === "Working…"} ${target}`}
        disabled={work === "Working…" || props.disabled}
        onClick={work === undefined ? press : undefined}
      >
        {work ?? props.children}
      </button>
      {asked && <Question text={asked.confirm!} class={props.class ?? "primary"} answer={answer} />}
    </>
  )
}
