/**
 * The entry `@weft/raft/internal/net`: addresses, certificates and limits of connections, which Raft's transport shares
 * with Weft's server. They are here because this package depends on no other.
 */
export { formatAddress, isLoopback, isUnspecified, parseAddress } from "./address.ts"
export { certificatesIn, dropsAuthority } from "./pem.ts"
export { Unauthenticated } from "./Unauthenticated.ts"
