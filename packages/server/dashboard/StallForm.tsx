/** Shows the work that the code of a stalled execution has passed over, and lets an operator say what has become of it. */
import * as Effect from "effect/Effect"
import { useState } from "preact/hooks"
import type { ExecutionDetail, Moment, Release, Stall, Workflow } from "../src/protocol/operators/AdminResponses.ts"
import { BulkAction } from "./Bulk.tsx"
import { some } from "./format.ts"
import { madeReady } from "./outcomes.ts"
import { Action, Facts, unchanged } from "./parts.tsx"

interface Props {
  readonly execution: ExecutionDetail
  /** Names the execution in a question. */
  readonly name: string
  readonly stall: Stall
  readonly workflow: Workflow
  readonly seenAt: Moment | undefined
}

const inWords = ({ kind, name }: NonNullable<Stall["next"]>): string => `${kind} “${name}”`

/** Says what a release will do. Without `stall`, it speaks of many executions, whose new work may differ. */
const effectOf = (release: Release, stall?: Stall): string => {
  if ("renamed" in release)
    return `“${release.renamed.to}” takes over the result of “${release.renamed.from}”, and runs only if there is none.`
  const gone = `What counts as gone: ${release.gone.map((name) => `“${name}”`).join(", ")}.`
  if (stall === undefined) return `${gone} Each then goes on as its code says, even to a failure that undoes steps.`
  const { next, passed } = stall
  const left = passed.filter(({ name }) => !release.gone.includes(name))
  const then = next ? `The new ${inWords(next)} then begins` : "The code then fails, which may undo earlier steps"
  const unless = left.length === 0 ? "" : `, unless it stalls again at the ${inWords(left[0]!)}`
  return `${gone} ${then}${unless}.`
}

export const StallForm = ({ execution: { id, startedMillis }, name, seenAt, stall, workflow }: Props) => {
  const [{ queue }, { next, passed }] = [workflow, stall]
  const [release, choose] = useState<Release>({ gone: [] })
  const gone = "gone" in release ? release.gone : []
  const toggle = (name: string) =>
    choose({ gone: gone.includes(name) ? gone.filter((it) => it !== name) : [...gone, name] })
  const option = (text: string, isChosen: boolean, onChange: () => void) => (
    <label key={text}>
      <input type="checkbox" checked={isChosen} onChange={onChange} /> {text}
    </label>
  )
  const [disabled, effect] = ["gone" in release && gone.length === 0, effectOf(release, stall)]
  const title = `Release all executions of ${workflow.name} with this stall`
  return (
    <>
      <h3>Changed code</h3>
      <Facts facts={{ New: next ? inWords(next) : "a failure", "Passed over": passed.map(inWords).join(", ") }} />
      {queue.mayWrite && (
        <div class="choices" role="group" aria-label="What has become of the old work">
          {passed.flatMap((old) => {
            const isRenamed = "renamed" in release && release.renamed.from === old.name
            const rename = () => choose(isRenamed ? { gone: [] } : { renamed: { from: old.name, to: next!.name } })
            return [
              option(`The ${inWords(old)} is gone`, gone.includes(old.name), () => toggle(old.name)),
              old.mayBeRenamed && option(`The ${inWords(old)} is renamed to “${next!.name}”`, isRenamed, rename)
            ]
          })}
          <p class="buttons">
            <Action
              class="primary"
              disabled={disabled}
              confirm={`Release ${name}? ${effect}`}
              target={[id, startedMillis, effect]}
              run={(admin) => admin["Admin.releaseExecution"]({ queue: queue.name, id, release, startedMillis })}
              done={(isDone) =>
                isDone
                  ? madeReady(queue, "Released 1 execution.")
                  : unchanged("The execution is no longer in that state.")
              }
            >
              Release
            </Action>
            <BulkAction
              target={[workflow.name, release]}
              count={() => Effect.succeed({ count: workflow.counts.stalled, seenAt })}
              title={() => title}
              disabled={disabled}
              confirm={(n) =>
                `Of ${some(n, "stalled execution")} of ${workflow.name}, release those that have passed over the first work that you have ticked? ${effectOf(release)}`
              }
              run={(bulk) => (admin) => admin["Admin.releaseStalled"]({ queue: queue.name, release, ...bulk })}
              done={(n) => madeReady(queue, `Released ${some(n, "execution")}.`)}
              ifNone="Those executions have changed meanwhile."
            >
              Release all with this stall
            </BulkAction>
          </p>
        </div>
      )}
    </>
  )
}
