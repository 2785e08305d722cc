/**
 * Handles the typed calls of a lock tree on a server: acquire, upgrade, downgrade and status. It decodes the paths, and
 * limits their size. A user needs a permission for each path that it locks or sees.
 */
import * as Effect from "effect/Effect"
import * as Exit from "effect/Exit"
import * as Option from "effect/Option"
import { type Key, KeyError, maxKeyBytes, type Part } from "@weft/domain/core/keys/Key"
import { encode } from "@weft/domain/core/keys/KeyCodec"
import { decode } from "@weft/domain/core/keys/KeyDecode"
import { ClientLocks } from "@weft/domain/internal"
import { chain, mapClaims, type TreeDescription } from "@weft/domain/internal/client"
import { denied, limitExceeded } from "@weft/domain/internal/errors"
import { StoreError } from "@weft/domain/StoreError"
import * as Lock from "@weft/domain/Lock"
import { covers, missingPermission, type Need, stepsOf } from "../../auth/needs.ts"
import { permissionsOf, whileAllowed } from "../../auth/permitted.ts"
import { currentCaller } from "../../auth/Caller.ts"
import type { Grant } from "../../collections/locks/fields.ts"
import type { Claims, RequestEffect, TreeHandlers } from "../../collections/locks/handlerTypes.ts"
import { grantOf } from "./requestHandlers.ts"

/**
 * The maximum total size of a request's tickets. Each ancestor of a path gets a ticket with its own path, so a short
 * request can write many bytes: the path's depth times its length. A single path within `maxPathBytes` always fits.
 */
const maxTicketBytes = 2 ** 22

/** The bytes that a ticket counts in addition to its path. So a request has at most about 10,000 tickets. */
const bytesPerTicket = 400

const tooDeep = (actual: number): StoreError =>
  limitExceeded(
    `The paths of this request are too many or too deep: their tickets would have ${actual} bytes (maxTicketBytes is ${maxTicketBytes}). Nothing was locked. Lock a common ancestor`,
    { limit: "maxTicketBytes", max: maxTicketBytes, actual }
  )

const partsOf = (key: Key): ReadonlyArray<Part> => {
  if (key.length > maxKeyBytes) {
    const message = `A path has ${key.length} bytes (keyBytes is at most ${maxKeyBytes}). Nothing was locked. Use a shorter path`
    throw limitExceeded(message, { limit: "keyBytes", max: maxKeyBytes, actual: key.length })
  }
  const path = decode(key)
  if (chain(path).at(-1) !== key) throw new KeyError("BadPart", "it is not a key")
  return path
}

export const treeHandlers = ({ maxWaiters, name, store }: TreeDescription): TreeHandlers => {
  const tree = Lock.make(name, { store, maxWaiters })
  const needOf = (path: ReadonlyArray<Part>): Need => ({ kind: "lock", tree: name, path })

  const pathsOf = (keys: Claims<Key>): Claims<ReadonlyArray<Part>> | StoreError => {
    let bytes = 0
    const claims = mapClaims(name, keys, (key) => {
      const path = bytes > maxTicketBytes || key.length > maxTicketBytes ? [null] : partsOf(key)
      bytes += (path.length + 1) * (key.length + bytesPerTicket)
      return path
    })
    return !StoreError.is(claims) && bytes > maxTicketBytes ? tooDeep(bytes) : claims
  }

  const withPaths = <A>(
    keys: Claims<Key>,
    use: (claims: Claims<ReadonlyArray<Part>>) => RequestEffect<A>
  ): RequestEffect<A> => {
    const claims = pathsOf(keys)
    return StoreError.is(claims) ? Effect.fail(claims) : use(claims)
  }

  const ifAllowed = <A>(
    keys: Claims<Key>,
    use: (claims: Claims<ReadonlyArray<Part>>) => RequestEffect<A>
  ): RequestEffect<A> =>
    withPaths(keys, (claims) =>
      whileAllowed(
        [...claims.read, ...claims.write].map(needOf),
        Effect.suspend(() => use(claims))
      )
    )

  /** Returns whether the calling user may lock and see a path. Fails if it may lock none. */
  const allowedPaths = Effect.gen(function* () {
    const caller = yield* currentCaller
    if (caller._tag === "Administrator") return () => true
    const permissions = Option.getOrUndefined(yield* permissionsOf(caller))
    const mayLock = (path: ReadonlyArray<Part>) => permissions !== undefined && covers(permissions, needOf(path))
    if (permissions?.locks?.some(({ path }) => mayLock(stepsOf(path)))) return mayLock
    return yield* denied(missingPermission(caller.user, needOf([])), { code: "MissingPermission" })
  })

  /** Leaves out a request that is invalid or denied, which gets its error from `acquire`. */
  const acquireAll: TreeHandlers["acquireAll"] = Effect.fnUntraced(function* (requests) {
    const mayLock = yield* allowedPaths
    const valid = requests.flatMap((request, index) => {
      const claims = pathsOf(request)
      const isValid = !StoreError.is(claims) && claims.read.every(mayLock) && claims.write.every(mayLock)
      return isValid ? { ...request, claims, index } : []
    })
    const results: Array<Exit.Exit<Option.Option<Grant>> | undefined> = []
    for (const [i, grant] of (yield* ClientLocks.requestAll(store, name, valid)).entries())
      results[valid[i]!.index] = grant && Exit.succeed(Option.some(grant))
    return results
  })

  return {
    acquireAll,
    acquire: (request) =>
      ifAllowed(request, (claims) => grantOf(store, name, request, tree.request(claims, { owner: request.owner }))),
    upgrade: (change) =>
      ifAllowed(change, (claims) => ClientLocks.upgrade(store, { tree: name, stamp: change.stamp, claims }, change)),
    // A downgrade only releases a part of the caller's own lock, so it needs no permission.
    downgrade: ({ abandoned, id, stamp, ...keys }) =>
      withPaths(keys, (claims) => ClientLocks.downgrade(store, { tree: name, stamp, claims }, id, abandoned)),
    status: Effect.flatMap(allowedPaths, (isVisible) =>
      Effect.map(tree.status, (all) =>
        all.filter(({ path }) => isVisible(path)).map((status) => ({ ...status, path: encode(status.path) }))
      )
    )
  }
}
