/**
 * A store in the memory of this process. Its data is lost when the process ends.
 *
 * Each call of `layer` creates a new store. To share one, keep the Layer in a constant and provide it once.
 */
export { byName, layer, make, type Options } from "@weft/domain/internal/MemoryBackend"
