/**
 * Makes the atom of one live query. While the current snapshot has no result for it, the atom shows the last one as
 * `waiting`.
 */
import * as AsyncResult from "effect/reactivity/AsyncResult"
import type * as Atom from "effect/reactivity/Atom"
import type { LiveQuery } from "../Live.ts"
import { follow, type Result, type View } from "./view.ts"

export const queryAtom = <A>(view: View, query: LiveQuery<A, unknown>): Atom.Atom<Result<A>> =>
  follow(
    view,
    (live, get) => get.addFinalizer(live.subscribe(query)),
    (_, snapshot): Result<A> => {
      const current = snapshot.get(query)
      if (current !== undefined) return AsyncResult.fromExit(current)
      const older = snapshot.latest(query)
      return older === undefined ? AsyncResult.initial(true) : AsyncResult.waiting(AsyncResult.fromExit(older))
    },
    Object.is
  ).result
