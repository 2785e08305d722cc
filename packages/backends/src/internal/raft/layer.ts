/** What the registry imports when it opens this store. A bundler keeps all names of a module that `import()` loads. */
export { layer } from "../../RaftBackend.ts"
