/**
 * Lets a caller open a store without creating it. Opening usually creates a store that does not exist. A command that
 * expects data forbids that, because its address may be mistyped, and it would then show an empty store.
 */
import * as Context from "effect/Context"
import { invalidInput } from "@weft/domain/internal/errors"
import type { StoreError } from "@weft/domain/StoreError"

/** Whether opening a store may create it. */
export const MayCreate = Context.Reference<boolean>("@weft/backends/MayCreate", { defaultValue: () => true })

/** `label` names the store. */
export const noStore = (label: string): StoreError =>
  invalidInput(
    `The address names a store that does not exist: ${label}. Nothing was created. Check the address, and its namespace. \`weft set --create\` makes a new store.`
  )
