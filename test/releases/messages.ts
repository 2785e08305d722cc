/** Compares the RPCs of a client's release with those of a server's. */
import type { Shape } from "../../packages/domain/src/core/values/Shape.ts"
import { differences, jsonDifferences } from "../../packages/domain/src/core/values/ShapeDifference.ts"
import { withoutNewFields } from "../../packages/domain/src/core/values/ShapeOrder.ts"
import type { CallShapes } from "./app/messageShapes.ts"

type Calls = Readonly<Record<string, CallShapes>>

/** A reader skips the fields that it does not know. */
const binaryDifferences = (written: Shape, read: Shape, path: string) =>
  differences(withoutNewFields(written, read), read, path)

/** Lists each request that the server might refuse or misread, and each such response or error for the client. */
export const misunderstandings = (client: Calls, server: Calls): ReadonlyArray<string> =>
  Object.entries(client).flatMap(([tag, called]) => {
    const served = server[tag]
    if (served === undefined) return [`${tag}: the server lacks this call`]
    const compare = called.isBinary ? binaryDifferences : jsonDifferences
    return [
      ...compare(called.request, served.request, `${tag} request`),
      ...compare(served.response, called.response, `${tag} response`),
      ...compare(served.error, called.error, `${tag} error`)
    ]
  })
