/** Whether a value is a `Uint8Array` of any realm. Under jsdom, the bytes that Node returns fail `instanceof`. */
export const isBytes = (value: unknown): value is Uint8Array =>
  value instanceof Uint8Array || Object.prototype.toString.call(value) === "[object Uint8Array]"
