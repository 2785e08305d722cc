import { withoutUnset } from "./withoutUnset.ts"

/** Lets options win over the settings of a URL. A client's certificate in one of them keeps the CA in the other. */
export const mergeSettings = <A extends { readonly tls?: object | undefined }>(ofUrl: object, options: A): A => {
  const tls = "tls" in ofUrl && options.tls && { ...Object(ofUrl.tls), ...withoutUnset(options.tls) }
  // The cast is safe, because only options that are `undefined` are left out.
  return { ...ofUrl, ...withoutUnset(options), ...(tls && { tls }) } as A
}
