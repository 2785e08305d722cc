/** Opening a store usually creates it. Commands that expect data forbid that, because their address may be mistyped. */
import * as Context from "effect/Context"
import { invalidInput } from "@weft/domain/internal/errors"
import type { StoreError } from "@weft/domain/StoreError"

/** Whether opening a store on PostgreSQL, Redis or Ceph may create it. */
export const MayCreate = Context.Reference<boolean>("@weft/backends/MayCreate", { defaultValue: () => true })

/** `label` names the store. */
export const noStore = (label: string): StoreError =>
  invalidInput(
    `The address names a store that does not exist: ${label}. Nothing was created. Check the address, and its namespace. \`weft set --create\` makes a new store.`
  )
