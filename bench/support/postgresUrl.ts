/** The address of a server that `systems.ts` has started. It is apart, so that a child loads no other system's driver. */
export const postgresUrl = (port: number): string => `postgres://weft@127.0.0.1:${port}/weft`
