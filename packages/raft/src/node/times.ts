/** The times of a node in milliseconds, from its options and their defaults. */
import type * as Duration from "effect/Duration"
import * as Effect from "effect/Effect"
import type { NodeId } from "../core/Types.ts"
import { maxTimerMillis } from "../net/Unauthenticated.ts"
import { RaftError, Stopped } from "../RaftError.ts"
import { millisOption } from "./durations.ts"

type Name = "tickInterval" | "leaderWaitTimeout" | "founderWaitTimeout" | "stopSnapshotTimeout" | "digestInterval"

export type Times = Effect.Success<ReturnType<typeof timesOf>>

/** Fails with `Stopped` if an option is not a duration, or is out of range. */
export const timesOf = (options: { readonly id: NodeId } & Partial<Record<Name, Duration.Input | undefined>>) =>
  Effect.try({
    try: () => ({
      tickMillis: millisOption("tickInterval", options.tickInterval ?? 50, 1, maxTimerMillis),
      leaderWaitMillis: millisOption("leaderWaitTimeout", options.leaderWaitTimeout ?? 10_000),
      // Longer than the second after which the nodes of an existing cluster ask again (`PeerFinder.ts`).
      founderWaitMillis: millisOption("founderWaitTimeout", options.founderWaitTimeout ?? 1500),
      stopSnapshotMillis: millisOption("stopSnapshotTimeout", options.stopSnapshotTimeout ?? 10_000),
      digestMillis: millisOption("digestInterval", options.digestInterval ?? 5000)
    }),
    catch: (error) =>
      new RaftError({
        node: options.id,
        operation: "start",
        reason: new Stopped({ detail: (error as RangeError).message })
      })
  })
