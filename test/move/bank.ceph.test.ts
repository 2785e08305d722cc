/** Moves a store to Ceph while processes transfer money (`bank.ts`). */
import { it } from "@effect/vitest"
import { onCeph } from "../../packages/backends/test/services/onCeph.ts"
import { movesTo, timeout } from "./bank.ts"

onCeph("a bank of four processes", ({ address }) => it.live("moves to Ceph", () => movesTo(address()), timeout))
