/**
 * A store in the memory of this process. It needs no installation, and its data is lost when the process ends.
 * `@weft/backends` exports it as `InprocBackend`.
 *
 * Each call of `layer` makes a new store. To share one, keep the Layer in a constant and provide it once.
 */
export { byName, layer, make, of, type Options } from "../backend/MemoryBackend.ts"
