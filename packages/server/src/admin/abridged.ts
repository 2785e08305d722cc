/** Shortens a value for a list, without losing the fields that identify it to a long one before them. Pure. */
import type * as Schema from "effect/Schema"
import { truncateJson } from "./columns.ts"

/** Cuts each long part by itself. Keeps `maxParts` fields or elements, and a third as many of each of those. */
export const abridged = (json: Schema.Json, maxParts: number = 24): Schema.Json => {
  const cut = truncateJson(json)
  if (cut === json || maxParts < 6 || typeof json !== "object" || json === null) return cut
  const ofPart = (part: Schema.Json) => abridged(part, maxParts / 3)
  if (Array.isArray(json)) return [...json.slice(0, maxParts).map(ofPart), ...(json.length > maxParts ? ["…"] : [])]
  const fields = Object.entries(json)
  const kept = fields.slice(0, maxParts).map(([name, field]) => [truncateJson(name), ofPart(field)])
  return Object.fromEntries(fields.length > maxParts ? [...kept, ["…", `${fields.length - maxParts} more`]] : kept)
}
