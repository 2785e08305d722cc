/** What a backend needs to open a store without creating it. */
import * as Context from "effect/Context"
import { invalidInput } from "@weft/domain/internal/errors"
import type { StoreError } from "@weft/domain/StoreError"

export { MayCreate } from "@weft/domain/internal/MayCreate"

/**
 * Whether a command of `weft` opens the store, and will end soon. Such a process must not become part of the store. It
 * is set for all commands except `weft serve`.
 */
export const IsCommand = Context.Reference<boolean>("@weft/backends/IsCommand", { defaultValue: () => false })

/** `label` names the store. */
export const noStore = (label: string): StoreError =>
  invalidInput(
    `The URL names a store that does not exist: ${label}. Nothing was created. Check the URL and its namespace.`,
    { code: "NoStore" }
  )
