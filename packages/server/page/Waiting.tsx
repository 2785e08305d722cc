/**
 * The views "Locks" and "Tuples" of the web page. They show who holds and who waits for locks, and which tuples
 * processes wait for.
 */
import type { LockRequest } from "../src/protocol/AdminRpcs.ts"
import { usePoll } from "./client.ts"

export const Locks = () => {
  const { problem, value: requests } = usePoll("locks", (admin) => admin["Admin.locks"]())
  if (requests === undefined) return <p class="empty">{problem ?? "Loading…"}</p>
  if (requests.length === 0) return <p class="empty">Nobody holds a lock.</p>
  const trees = Map.groupBy(requests, ({ tree }) => tree)
  return (
    <>
      {[...trees].map(([tree, all]) => (
        <section class="card" key={tree}>
          <h2>Lock tree “{tree}”</h2>
          <Node path={[]} requests={all} />
        </section>
      ))}
    </>
  )
}

const isBelow = (path: ReadonlyArray<string>, at: ReadonlyArray<string>): boolean =>
  at.every((step, i) => path[i] === step)

/** A path with its requests, and the paths below it. */
const Node = ({
  path,
  requests
}: {
  readonly path: ReadonlyArray<string>
  readonly requests: ReadonlyArray<LockRequest>
}) => {
  const here = requests.filter((each) => each.path.length === path.length)
  const below = Map.groupBy(
    requests.filter((each) => each.path.length > path.length),
    (each) => each.path[path.length]!
  )
  return (
    <details open class="node">
      <summary>
        <code>/{path.join("/")}</code>
      </summary>
      <ul>
        {here.map(({ mode, owner, stamp, state }) => (
          <li key={`${owner} ${stamp} ${mode}`}>
            <span class={state === "holds" ? "badge good" : "badge warn"}>{state}</span> {modeNames[mode] ?? mode}{" "}
            <small>{owner}</small>
          </li>
        ))}
      </ul>
      {[...below].map(([step, inner]) => (
        <Node
          key={step}
          path={[...path, step]}
          requests={inner.filter((each) => isBelow(each.path, [...path, step]))}
        />
      ))}
    </details>
  )
}

const modeNames: Readonly<Record<string, string>> = {
  X: "write lock",
  S: "read lock",
  IX: "write lock further down",
  IS: "read lock further down",
  SIX: "read lock, and a write lock further down"
}

export const Spaces = () => {
  const { problem, value: spaces } = usePoll("spaces", (admin) => admin["Admin.spaces"]())
  if (spaces === undefined) return <p class="empty">{problem ?? "Loading…"}</p>
  if (spaces.length === 0) return <p class="empty">The store has no tuple spaces.</p>
  return (
    <div class="columns">
      {spaces.map(({ name, tuples, waiting }) => (
        <section class="card" key={name}>
          <h2>{name}</h2>
          <p class="note">
            Tuples: {tuples >= 1000 ? "1,000 or more" : tuples}. Takers that wait: {waiting.length}.
          </p>
          <ol>
            {waiting.map(({ stamp, template }) => (
              <li key={stamp}>
                <code>{JSON.stringify(template)}</code>
              </li>
            ))}
          </ol>
        </section>
      ))}
    </div>
  )
}
