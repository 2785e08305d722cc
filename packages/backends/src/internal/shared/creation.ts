/** What a backend needs to open a store without creating it. */
import { invalidInput } from "@weft/domain/internal/errors"
import type { StoreError } from "@weft/domain/StoreError"

export { MayCreate } from "@weft/domain/internal/MayCreate"

/** `label` names the store. */
export const noStore = (label: string): StoreError =>
  invalidInput(
    `The URL names a store that does not exist: ${label}. Nothing was created. Check the URL and its namespace.`,
    { code: "NoStore" }
  )
