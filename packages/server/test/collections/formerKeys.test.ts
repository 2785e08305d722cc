/** A call with an idempotency key is still recognized if a server of 634d63edc has stored its outcome. */
import { Effect, Schema } from "effect"
import { expect, it } from "vitest"
import { Sealed } from "@weft/domain/test/schemas/misleading"
import { Store } from "@weft/domain"
import * as Collections from "../../src/Collections.ts"
import { lastCallsOf } from "../../src/serve/calls/storedCalls.ts"
import * as ServerFunction from "../../src/ServerFunction.ts"
import { clientOf, oneStore, outcomeOf } from "../support/releases.ts"
import { run } from "../support/served.ts"

const Labels = Schema.NullishOr(Schema.Record(Schema.String, Schema.String))
const again = { success: Labels, run: () => Effect.succeed({ run: "second" }) }
const api = {
  label: ServerFunction.make("label", { payload: { labels: Labels }, ...again }),
  sign: ServerFunction.make("sign", { payload: { card: Sealed, bytes: Schema.Uint8Array }, ...again })
}
const remote = Collections.remote(api)
const options = { idempotencyKey: "order" }
const callsWith = (n: number) => [
  remote.label({ labels: { n: `${n}` } }, options),
  remote.sign({ card: "a", bytes: Uint8Array.of(n, 20) }, options)
]

/** What that server has stored for `callsWith(1)`. */
const stored: ReadonlyArray<readonly [string, string]> = [
  [":1T_0xGvEX07DYbnUYb3tqs", 'LmNYjKx6aNYhueLY4ijxn7ejMTENBUD_a1XQe_c4o4M {"$weft":"object","value":{"run":"first"}}'],
  [":gAOWC94sX-YzPXXJYNWLje", 'Nev6sdS_VGDXC2vfzJ621PzfpSAneq_KyLzAmoArL-0 {"$weft":"object","value":{"run":"first"}}']
]

it("a retry gets the stored outcome, and another payload is refused", () =>
  run(
    Effect.gen(function* () {
      const { local, serve } = yield* oneStore()
      yield* local(lastCallsOf(Store).setMany(stored))
      const use = yield* clientOf(api, yield* serve(api))
      const outcomesOf = (n: number) =>
        Effect.forEach(callsWith(n), (call) => Effect.map(Effect.exit(use(call)), outcomeOf))
      expect(yield* outcomesOf(1)).toEqual([{ run: "first" }, { run: "first" }])
      expect(yield* outcomesOf(2)).toEqual(["IdempotencyKeyReused", "IdempotencyKeyReused"])
    })
  ))
