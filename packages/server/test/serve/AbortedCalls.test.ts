import { Cause, Effect, Exit } from "effect"
import * as Headers from "effect/http/Headers"
import { ServerClient } from "effect/rpc/Rpc"
import { expect, it } from "vitest"
import { commitUnknown } from "@weft/domain/internal/errors"
import { toHeaders, withdrawalHeaders } from "../../src/protocol/calls/callId.ts"
import { defaultMaxCalls } from "../../src/protocol/calls/callLimits.ts"
import { AbortedCalls } from "../../src/serve/calls/AbortedCalls.ts"
import { Account, CurrentAccount, Memory } from "../../src/serve/limits/Memory.ts"

const setUp = () => {
  const [aborted, own, memory] = [new AbortedCalls(), new ServerClient(1), new Memory({})]
  const account = new Account(memory, "", () => {})
  const run = (self: Effect.Effect<unknown, unknown, any>) =>
    Effect.runSyncExit(Effect.provideService(self, CurrentAccount, account) as Effect.Effect<unknown, unknown>)
  return {
    bytes: () => memory.total.bytes,
    end: (sequence: number, cause: Cause.Cause<unknown> = Cause.interrupt()) => {
      const headers = Headers.fromInput(toHeaders({ series: "a", sequence, atMillis: 1 }))
      run(aborted.watch({ client: own, headers }, Effect.failCause(cause), () => true))
    },
    isStored: (sequence: number, client = own) => {
      const headers = Headers.fromInput(withdrawalHeaders({ series: "a", sequence }, false))
      return Exit.isSuccess(run(aborted.withdrawOr({ client, headers }, Effect.void)))
    }
  }
}

it("saves the commit only for the aborted call, on its connection", () => {
  const { end, isStored } = setUp()
  end(1)
  expect([isStored(2), isStored(1, new ServerClient(2)), isStored(1)]).toEqual([true, true, false])
})

it("an interrupted call whose commit may still land is not aborted", () => {
  const { end, isStored } = setUp()
  end(1, Cause.combine(Cause.interrupt(), Cause.fail(commitUnknown("lost", { client: "", sequence: 1 }))))
  expect(isStored(1)).toBe(true)
})

it("counts the calls in their connection's account, and remembers a bounded number", () => {
  const { bytes, end, isStored } = setUp()
  for (let sequence = 0; sequence < defaultMaxCalls; sequence++) end(sequence)
  expect(bytes()).toBeGreaterThan(100 * defaultMaxCalls)
  end(defaultMaxCalls)
  expect([isStored(0), isStored(defaultMaxCalls), bytes()]).toEqual([true, false, 0])
})
