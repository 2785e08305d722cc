/** Estimates the memory of a decoded payload, whatever serialization has carried it. */

/** Bytes of a number, and of an object beside its contents. */
const valueBytes = 16

/** Deeper parts are not counted. A transformation of the application may return a cyclic value. */
const maxDepth = 64

/** Returns roughly how many bytes `value` has. Stops counting beyond `max`. */
export const payloadBytes = (value: unknown, max: number, depth = 0): number => {
  if (typeof value === "string") return valueBytes + value.length
  if (typeof value !== "object" || value === null || depth > maxDepth) return valueBytes
  if (ArrayBuffer.isView(value)) return valueBytes + value.byteLength
  const parts = Array.isArray(value) || value instanceof Map || value instanceof Set ? value : Object.values(value)
  let bytes = valueBytes
  for (const part of parts) {
    bytes += payloadBytes(part, max - bytes, depth + 1)
    if (bytes > max) break
  }
  return bytes
}
