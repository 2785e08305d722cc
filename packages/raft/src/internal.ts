/** What only Weft's own packages need. These names can change in any version. */
export { formatAddress, isLoopback, isUnspecified, parseAddress } from "./tcp/address.ts"
export { defaultLimits } from "./core/Config.ts"
export { certificatesIn, dropsAuthority } from "./tcp/pem.ts"
export { Unauthenticated } from "./tcp/Unauthenticated.ts"
export { isJoint, membersOf } from "./core/membership/Configurations.ts"
export { ProgramTooOld } from "./core/clients/Replica.ts"
