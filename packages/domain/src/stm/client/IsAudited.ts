import * as Context from "effect/Context"

/** Whether a fiber works for a server with an audit log. The application's own fibers share its `Store`, and don't. */
export const IsAudited = /* @__PURE__ */ Context.Reference<boolean>("@weft/domain/IsAudited", {
  defaultValue: () => false
})
