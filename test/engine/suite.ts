/** The engine's tests of transactions on any store. */
import { Layer } from "effect"
import * as Backends from "@weft/backends/Backends"
import { Store } from "@weft/domain/Store"
import type { OnRaft } from "../../packages/backends/test/services/onRaft.ts"
import { txSuite } from "../../packages/domain/test/stm/txSuite.ts"

export const suite = (name: string, address: () => string, open: OnRaft["open"] = Backends.layer): void =>
  txSuite({ name, layer: () => Layer.fresh(Store.layer(open(address()))) })
