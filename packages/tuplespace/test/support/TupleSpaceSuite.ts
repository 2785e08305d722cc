/**
 * Tests an implementation of tuple spaces: the rules of Linda, where programs add tuples and take those that match a
 * template, the 22 tests of the Python library lindypy, and further features. The implementation within one process and
 * the one in a store both run it:
 *
 * ```ts
 * TupleSpaceSuite.suite("mine", { make: (definition) => Effect.succeed({ space, other }) })
 * ```
 */
import { describe } from "@effect/vitest"
import { extensionTests } from "./tuples/extensions.ts"
import { limitTests } from "./tuples/limits.ts"
import { interruptionTests } from "./tuples/interruption.ts"
import { makeHelpers, type Options } from "./tuples/testHelpers.ts"
import { portedTests, workerTests } from "./tuples/portedTests.ts"
import { lindaRuleTests } from "./tuples/lindaRules.ts"
import { storeLaws } from "./tuples/storeLaws.ts"

export type { SuiteSpace } from "./tuples/suiteSpace.ts"
export type { TestedSpace, Options, SuiteDefinition } from "./tuples/testHelpers.ts"

/** Registers the tests with vitest. */
export const suite = (name: string, options: Options): void => {
  describe(name, () => {
    const helpers = makeHelpers(options)
    lindaRuleTests(helpers, options)
    portedTests(helpers)
    workerTests(helpers)
    extensionTests(helpers)
    limitTests(helpers)
    interruptionTests(helpers)
    if (options.backend !== undefined) storeLaws(options.backend)
  })
}

/** Registers only the tests with workers, to run them in threads or processes, too. */
export const workers = (name: string, options: Options): void => {
  describe(name, () => workerTests(makeHelpers(options)))
}
