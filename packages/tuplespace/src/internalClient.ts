/** What only Weft's own clients need. Nothing here imports the engine. These names can change in any version. */
export { fromData, toData } from "./core/TemplateData.ts"
export { byLength } from "./internal/byLength.ts"
export { storedSpaceOptionNames } from "./internal/limits.ts"
