/** The released code beside the new, on a file. */
import { describeUnless } from "../../packages/backends/test/services/describeUnless.ts"
import { withoutHistory } from "./Release.ts"
import { storeTests } from "./scenarios.ts"

describeUnless(withoutHistory(), "releases on a file", () => storeTests())
