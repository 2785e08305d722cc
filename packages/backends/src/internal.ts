/** What only Weft's own packages need. Nothing here loads a store. These names can change in any version. */
export { fileFromText } from "./internal/file/settings.ts"
export { Replica } from "./internal/raft/Replica.ts"
export { raftOptionsOf } from "./internal/raft/settings.ts"
export { type Contents, followFiles } from "./internal/shared/followFiles.ts"
export { IsCommand, MayCreate } from "./internal/shared/creation.ts"
export { diskProblems } from "./internal/shared/disk.ts"
export { LogsSettings } from "./internal/shared/LogsSettings.ts"
export { completeUrl, locationName } from "./internal/shared/locations.ts"
