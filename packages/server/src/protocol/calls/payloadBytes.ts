/**
 * Estimates the memory of a decoded payload, whatever serialization has carried it. The server's byte limits use this
 * estimate for calls and results.
 */

/** The bytes of a number, and the overhead of a string. An object takes twice as many. */
const valueBytes = 16

/** Returns roughly how many bytes `value` has. Stops counting beyond `max`. */
export const payloadBytes = (value: unknown, max: number): number => {
  // A value may have any depth, and a transformation of the application may return a cyclic one.
  const objects = new Set<object>()
  let bytes = 0
  const count = (part: unknown): void => {
    bytes += valueBytes
    if (typeof part === "string") bytes += part.length
    else if (ArrayBuffer.isView(part)) bytes += part.byteLength
    else if (typeof part === "object" && part !== null) objects.add(part)
  }
  count(value)
  for (const object of objects) {
    if (bytes > max) break
    bytes += valueBytes
    // The message of an error is not enumerable.
    if (object instanceof Error) count(object.message)
    const isIterable = Array.isArray(object) || object instanceof Map || object instanceof Set
    if (!isIterable) for (const name of Object.keys(object)) bytes += name.length
    for (const part of isIterable ? object : Object.values(object)) count(part)
  }
  return bytes
}
