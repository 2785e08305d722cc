/** Estimates the memory that the arguments of a call take, before any Schema has seen them. */

/** What V8 needs for a reference, and for the header of an object, an array or a string. */
const [slotBytes, headerBytes] = [8, 24]

/** Deeper parts are not counted, so that the stack suffices. */
const maxDepth = 64

/** An item and its direct parts, such as an entry and its value, are rarely shared. Skipping `seen` there is faster. */
const firstSharedDepth = 2

/** Measures the items of one call. A part that several of them share counts once, and a cycle does no harm. */
export class InputBytes {
  /** The estimate for all items so far. */
  heap = 0
  /** Only the characters of their strings, and the bytes of their byte arrays. */
  content = 0
  private seen: Set<object> | undefined = undefined

  add(value: unknown, depth = 0): void {
    this.heap += slotBytes
    if (typeof value === "string") return this.addContent(value.length)
    if (typeof value !== "object" || value === null || depth > maxDepth) return
    if (ArrayBuffer.isView(value)) return this.addContent(value.byteLength)
    if (depth >= firstSharedDepth) {
      if ((this.seen ??= new Set()).has(value)) return
      this.seen.add(value)
    }
    this.heap += 2 * headerBytes
    const isIterable = Array.isArray(value) || value instanceof Map || value instanceof Set
    for (const part of isIterable ? value : Object.values(value)) this.add(part, depth + 1)
  }

  private addContent(bytes: number): void {
    this.heap += headerBytes + bytes
    this.content += bytes
  }
}
