/** A store in memory. Its data is lost when the process ends. See `@weft/domain/MemoryBackend`. */
export { byName, layer, make, of, type Options } from "@weft/domain/MemoryBackend"
