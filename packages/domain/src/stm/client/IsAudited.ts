import * as Context from "effect/Context"

/**
 * Whether a fiber works for a server that has an audit log. It is false for the application's own fibers, although they
 * share the server's `Store`.
 */
export const IsAudited = /* @__PURE__ */ Context.Reference<boolean>("@weft/domain/IsAudited", {
  defaultValue: () => false
})
