/**
 * Stops a fiber from waiting for the store once its session has ended. This applies to a fiber that holds a lock or a
 * lease under that session, and the fiber is then *cut off*.
 *
 * An interrupted write normally waits for its outcome. But a holder that can't reach its store would never get an
 * outcome. Its finalizers would be delayed, too, while the next holder is already running. So such waits end with the
 * holder's session.
 *
 * Clients of a server use this too, so it imports nothing of the engine.
 */
import * as Context from "effect/Context"
import * as Effect from "effect/Effect"

export interface HolderSession {
  readonly isLost: () => boolean
  readonly whenLost: (listener: () => void) => () => void
  /**
   * If the lease has run out unnoticed, returns an effect that asks the store, and ends the session if that is gone.
   */
  readonly checkIfOverdue?: () => Effect.Effect<unknown> | undefined
}

const none: ReadonlyArray<HolderSession> = []

/** The sessions whose end interrupts the current fiber. */
export const HolderSessions = Context.Reference<ReadonlyArray<HolderSession>>("@weft/domain/HolderSessions", {
  defaultValue: () => none
})

export const addHolderSession = <R>(context: Context.Context<R>, session: HolderSession): Context.Context<R> => {
  const sessions = Context.get(context, HolderSessions)
  return sessions.includes(session) ? context : Context.add(context, HolderSessions, [...sessions, session])
}

/**
 * After a pause of its process, a handler may continue before the timer of its lease fires, and overwrite what its
 * successor has written. So a write first runs this effect, if there is one. A loss then interrupts the handler in time.
 */
export const overdueCheckOf = (context: Context.Context<never>): Effect.Effect<unknown> | undefined => {
  const sessions = Context.get(context, HolderSessions)
  for (let i = 0; i < sessions.length; i++) {
    const check = sessions[i]!.isLost() ? undefined : sessions[i]!.checkIfOverdue?.()
    // The check may be a write, too.
    if (check !== undefined) return Effect.provideService(check, HolderSessions, none)
  }
  return undefined
}

/** Waits until one of the sessions has ended. */
export const untilCutOff = (sessions: ReadonlyArray<HolderSession>): Effect.Effect<void> =>
  Effect.suspend(() => {
    let listening: ReadonlyArray<() => void> = []
    const ended = Effect.callback<void>((resume) => {
      listening = sessions.map((session) => session.whenLost(() => resume(Effect.void)))
    })
    return Effect.ensuring(
      ended,
      Effect.sync(() => listening.forEach((stop) => stop()))
    )
  })

/** Runs a wait, unless or until the current fiber is cut off. Then it runs `orElse`. */
export const unlessCutOff = <A, E, B, E2>(
  wait: Effect.Effect<A, E>,
  orElse: Effect.Effect<B, E2>
): Effect.Effect<A | B, E | E2> =>
  Effect.flatMap(HolderSessions, (sessions) =>
    sessions.length === 0 ? wait : Effect.raceFirst(wait, Effect.andThen(untilCutOff(sessions), orElse))
  )
