/**
 * Backward compatibility: this version must read the data that each release has written to Ceph. `record.ts` makes the
 * recordings.
 */
import { it } from "vitest"
import { withoutCeph } from "../../packages/backends/test/services/ceph.ts"
import { describeUnless } from "../../packages/backends/test/services/describeUnless.ts"
import { checkRecording, releases } from "./recordings.ts"

describeUnless(withoutCeph(), "recordings on Ceph", () => {
  it.each(releases)("%s", (release) => checkRecording(release, "ceph"))
})
