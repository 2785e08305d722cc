/** Estimates the memory of a decoded payload, whatever serialization has carried it. */

/** Bytes of a number, and of an object beside its contents. */
const valueBytes = 16

/** Deeper parts are not counted. */
const maxDepth = 64

/** Returns roughly how many bytes `value` has. Stops counting beyond `max`. */
export const payloadBytes = (value: unknown, max: number, above: Array<object> = []): number => {
  if (typeof value === "string") return valueBytes + value.length
  if (typeof value !== "object" || value === null || above.length > maxDepth) return valueBytes
  // A value may contain itself. Each `Chunk` does so twice, which would double the work at each level.
  if (above.includes(value)) return valueBytes
  if (ArrayBuffer.isView(value)) return valueBytes + value.byteLength
  const parts = Array.isArray(value) || value instanceof Map || value instanceof Set ? value : Object.values(value)
  let bytes = valueBytes
  above.push(value)
  for (const part of parts) {
    bytes += payloadBytes(part, max - bytes, above)
    if (bytes > max) break
  }
  above.pop()
  return bytes
}
