import * as ConfigProvider from "effect/ConfigProvider"
import * as Effect from "effect/Effect"

/**
 * Switches off the reports of all stores and servers that `self` opens. A report comes by the wall clock, so a test that
 * counts calls or compares cells would fail now and then.
 */
export const withoutReports = <A, E, R>(self: Effect.Effect<A, E, R>): Effect.Effect<A, E, R> =>
  Effect.provide(self, ConfigProvider.layer(ConfigProvider.fromEnvRecord({ WEFT_REPORT_INTERVAL: "0" })))
