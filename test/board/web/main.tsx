/** The page of the board. Its address names its release and its team. */
import { useAtom, useAtomSet, useAtomValue } from "@effect/atom-react"
import * as Cause from "effect/Cause"
import * as AsyncResult from "effect/reactivity/AsyncResult"
import { memo, StrictMode, useEffect } from "react"
import { createRoot } from "react-dom/client"
import * as Atoms from "@weft/server/Atoms"
import { boardOf } from "../api.ts"

const search = new URLSearchParams(location.search)
const team = search.get("team")!
const { api, Column, Task } = boardOf(Number(search.get("release")))

const client = Atoms.make(api, "/weft")
const beat = client.mutation("beat", { warnOnLeave: false })
const add = client.mutation("add", {
  optimistic: ({ id, title }) => ({
    tasks: (all) => [{ id, title, column: "todo" }, ...all],
    counts: (all) => all.with(0, all[0]! + 1)
  })
})
const move = client.mutation("move", {
  optimistic: ({ column, id }) => ({ tasks: (all) => all.map((task) => (task.id === id ? { ...task, column } : task)) })
})
const remove = client.mutation("remove", {
  optimistic: ({ id }) => ({ tasks: (all) => all.filter((task) => task.id !== id) })
})

const Problem = ({ of }: { of: AsyncResult.AsyncResult<unknown, unknown> }) =>
  AsyncResult.isFailure(of) && <p role="alert">{String(Cause.squash(of.cause))}</p>

const Card = memo(({ task: { column, id, title } }: { task: typeof Task.Type }) => {
  const [moveTask, removeTask] = [useAtomSet(move), useAtomSet(remove)]
  return (
    <li data-id={id}>
      <span>{`${title} ${column}`}</span>
      {Column.literals.map((to) => (
        <button key={to} name={to} onClick={() => moveTask({ team, id, column: to })}>
          {to}
        </button>
      ))}
      <button name="remove" onClick={() => removeTask({ team, id })}>
        Remove
      </button>
    </li>
  )
})

const Board = () => {
  const [list, loadMore] = useAtom(client.pages("tasks", { team }))
  const [added, addTask] = useAtom(add)
  const sendBeat = useAtomSet(beat)
  useEffect(() => {
    sendBeat({ team })
    const timer = setInterval(() => sendBeat({ team }), 5000)
    return () => clearInterval(timer)
  }, [sendBeat])
  const { entries, hasMore } = AsyncResult.getOrElse(list, () => ({ entries: [], hasMore: false }))
  return (
    <>
      <h1>{AsyncResult.getOrElse(useAtomValue(client.query("me", {})), () => "")}</h1>
      <output>{useAtomValue(client.connection)}</output>
      <p id="pending">{useAtomValue(client.pendingMutations)}</p>
      <p id="online">{AsyncResult.getOrElse(useAtomValue(client.query("online", { team })), () => []).join()}</p>
      <p id="counts">{AsyncResult.getOrElse(useAtomValue(client.query("counts", { team })), () => []).join()}</p>
      <input
        onKeyDown={({ currentTarget: { value }, key }) => key === "Enter" && addTask({ team, id: value, title: value })}
      />
      <Problem of={list} />
      <Problem of={added} />
      <Problem of={useAtomValue(move)} />
      <Problem of={useAtomValue(remove)} />
      <ul aria-busy={list.waiting}>
        {entries.map((task) => (
          <Card key={task.id} task={task} />
        ))}
      </ul>
      {hasMore && <button onClick={() => loadMore()}>More</button>}
    </>
  )
}

createRoot(document.querySelector("main")!).render(
  <StrictMode>
    <Board />
  </StrictMode>
)
