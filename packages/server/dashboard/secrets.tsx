/** Lets the operator ask for the `Redacted` parts of the values in one table or panel. Until then the server sends masks. */
import type * as Duration from "effect/Duration"
import * as Effect from "effect/Effect"
import type { ComponentChildren } from "preact"
import { useEffect, useState } from "preact/hooks"
import { hasMask } from "@weft/domain/core/values/Secrets"
import { type CallResult, type Call, usePoll } from "./client.ts"
import { Loaded } from "./parts.tsx"

export interface WithSecrets<A> extends CallResult<A> {
  /** Whether `value` has its secrets. */
  readonly isRevealed: boolean
  /** Whether `value` is missing, because the response without secrets has yet to come. */
  readonly isHiding: boolean
  readonly toggle: () => void
}

/** Like `usePoll`. Another question hides the secrets again, but not its next page. No address shows them. */
export const useValues = <Q extends object, A>(
  question: Q,
  ask: (admin: Parameters<Call<A>>[0], question: Q & { readonly reveal: boolean }) => ReturnType<Call<A>>,
  timeout?: Duration.Input
): WithSecrets<A> => {
  const key = JSON.stringify(question)
  const subject = JSON.stringify({ ...question, cursor: undefined })
  const [revealed, setRevealed] = useState<string>()
  useEffect(() => setRevealed(undefined), [subject])
  const reveal = revealed === subject
  const { problem, value } = usePoll(
    key,
    (admin) => Effect.map(ask(admin, { ...question, reveal }), (found) => ({ found, reveal })),
    timeout,
    reveal
  )
  // Hiding must not wait for a server that is slow or gone.
  const isHiding = value?.reveal === true && !reveal
  const isRevealed = value?.reveal === true && reveal
  const toggle = () => setRevealed(isRevealed ? undefined : subject)
  return { problem, value: isHiding ? undefined : value?.found, isRevealed, isHiding, toggle }
}

export const SecretsButton = ({
  children,
  isRevealed,
  toggle
}: Pick<WithSecrets<unknown>, "isRevealed" | "toggle"> & { readonly children: ComponentChildren }) => (
  <p class="secrets">
    <span class="muted">{children}</span>
    <button type="button" onClick={toggle}>
      {isRevealed ? "Hide" : "Show"} secrets
    </button>
  </p>
)

/** Like `Loaded`, with a button if the response has secrets, or `needsSecrets`. */
export const Values = <A,>({
  result,
  children,
  needsSecrets = false
}: {
  result: WithSecrets<A>
  children: (value: A) => ComponentChildren
  needsSecrets?: boolean | undefined
}) => (
  <>
    {(result.isRevealed || result.isHiding || needsSecrets || hasMask(result.value)) && (
      <SecretsButton isRevealed={result.isRevealed} toggle={result.toggle}>
        Redacted fields are {result.isRevealed ? "shown" : "hidden"}.
      </SecretsButton>
    )}
    <Loaded result={result}>{children}</Loaded>
  </>
)
