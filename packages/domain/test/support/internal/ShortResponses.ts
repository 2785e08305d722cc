/** A store whose responses have a maximum size, for tests of programs with large values. */
import * as Effect from "effect/Effect"
import type { Backend } from "../../../src/backend/Backend.ts"
import { storeError } from "../../../src/backend/errors.ts"
import { LimitExceeded } from "../../../src/backend/StoreError.ts"

/** A backend whose responses have at most twice as many bytes as a request, like those of a server. */
export const withShortResponses = (backend: Backend["Service"]): Backend["Service"] => {
  const max = 2 * backend.capabilities.limits.requestBytes
  return {
    ...backend,
    sync: undefined,
    read: (request) =>
      Effect.flatMap(backend.read(request), (reply) => {
        const cells = [...reply.cells, ...reply.ranges.flat().map(({ cell }) => cell)]
        const actual = cells.reduce((sum, cell) => sum + (cell?.value.size ?? 0), 0)
        return actual <= max
          ? Effect.succeed(reply)
          : Effect.fail(storeError(new LimitExceeded({ message: "too long", limit: "maxFrameBytes", max, actual })))
      })
  }
}
