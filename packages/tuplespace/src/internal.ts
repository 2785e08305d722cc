/** What only Weft's own packages need. These names can change in any version. */
export type { LeasedTuple, Removed } from "./internal/clientTakes.ts"
export { forClients, type SpaceForClients } from "./internal/SpaceForClients.ts"
