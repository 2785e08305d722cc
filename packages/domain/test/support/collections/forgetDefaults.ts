import * as SchemaCells from "../../../src/data/schema/registry/SchemaCells.ts"
import * as Operation from "../../../src/stm/operations/Operation.ts"
import { Store } from "../../../src/stm/store/Store.ts"

/** Leaves a collection as a version of Weft that records no defaults would. Only its indexes then notice a changed one. */
export const forgetDefaults = (name: string) =>
  Operation.make(Store, "forgetDefaults", (tx) => {
    const { defaults, ...history } = SchemaCells.readStored(tx, name).history
    if (defaults !== undefined) SchemaCells.writeHistory(tx, name, history)
  })
