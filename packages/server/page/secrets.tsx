/** Lets the operator ask for the `Redacted` parts of the values in one table or panel. Until then the server sends masks. */
import type * as Duration from "effect/Duration"
import * as Effect from "effect/Effect"
import type { ComponentChildren } from "preact"
import { useEffect, useState } from "preact/hooks"
import { hasMask } from "@weft/domain/core/values/Secrets"
import { type Answer, type Call, usePoll } from "./client.ts"
import { Loaded } from "./parts.tsx"

interface WithSecrets<A> extends Answer<A> {
  /** Whether `value` has its secrets. */
  readonly isRevealed: boolean
  readonly toggle: () => void
}

/** Like `usePoll`. Another question hides the secrets again, and no address shows them. */
export const useValues = <Q extends object, A>(
  question: Q,
  ask: (admin: Parameters<Call<A>>[0], question: Q & { readonly reveal: boolean }) => ReturnType<Call<A>>,
  timeout?: Duration.Input
): WithSecrets<A> => {
  const key = JSON.stringify(question)
  const [revealed, setRevealed] = useState<string>()
  useEffect(() => setRevealed(undefined), [key])
  const reveal = revealed === key
  const { problem, value } = usePoll(
    key,
    (admin) => Effect.map(ask(admin, { ...question, reveal }), (found) => ({ found, reveal })),
    timeout,
    reveal
  )
  const isRevealed = value?.reveal === true
  return { problem, value: value?.found, isRevealed, toggle: () => setRevealed(isRevealed ? undefined : key) }
}

/** Like `Loaded`, with a button if the response has secrets. */
export const Values = <A,>({
  answer,
  children
}: {
  answer: WithSecrets<A>
  children: (value: A) => ComponentChildren
}) => (
  <>
    {(answer.isRevealed || hasMask(answer.value)) && (
      <p class="secrets">
        <span class="muted">Redacted fields are {answer.isRevealed ? "shown" : "hidden"}.</span>
        <button type="button" onClick={answer.toggle}>
          {answer.isRevealed ? "Hide" : "Show"} secrets
        </button>
      </p>
    )}
    <Loaded answer={answer}>{children}</Loaded>
  </>
)
