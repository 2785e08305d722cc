/**
 * The module that the registry of stores imports when it opens a Raft store. A bundler keeps all exports of a module
 * that `import()` loads. So this exports only the layer, and a bundle can drop the rest of `RaftBackend.ts`.
 */
export { layer } from "../../RaftBackend.ts"
