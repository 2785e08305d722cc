import { describe, type TestOptions } from "@effect/vitest"

/**
 * Registers a suite that needs an installed program or service. `lacking` says what is absent, as `missing` of `kit.ts`
 * does. If it is set, the suite is skipped and named at the end of the run, or fails if `WEFT_REQUIRE_SERVICES=1`.
 */
export const describeUnless = (
  lacking: string | undefined,
  name: string,
  register: () => void,
  options: TestOptions = {}
): void => {
  if (lacking !== undefined && process.env["WEFT_REQUIRE_SERVICES"] === "1") {
    throw new Error(`"${name}" cannot run, because ${lacking}. WEFT_REQUIRE_SERVICES forbids skipping it.`)
  }
  describe(name, lacking === undefined ? options : { skip: true, meta: { lacking } }, register)
}
