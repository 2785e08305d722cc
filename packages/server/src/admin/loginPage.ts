/** The login form of the dashboard, and the HTTP headers that it shares with the dashboard's files. */
import { hash } from "node:crypto"
import * as HttpServerResponse from "effect/http/HttpServerResponse"

/**
 * The script of the form. It submits the token of a login link (`loginLink.ts`). Any other fragment goes into the form's
 * address, and the redirect after the login keeps it. So a link that a colleague has shared still leads to its view.
 *
 * Only a form with `data-link` takes a token from a link. With several tokens, one user's link could otherwise log
 * another's browser in under the wrong name.
 */
const script = `(onhashchange = () => {
  const [form] = document.forms
  const token = "link" in form.dataset && /^#token=(.+)/.exec(location.hash)?.[1]
  if (token) history.replaceState(null, "", location.pathname)
  form.action = "login" + location.hash
  if (token) (form.token.value = token), form.submit()
})()`

/** The HTTP headers of all files of the dashboard. */
export const headers = {
  "content-security-policy": `default-src 'self'; script-src 'self' 'sha256-${hash("sha256", script, "base64")}'; img-src data:; style-src 'self' 'unsafe-inline'; frame-ancestors 'none'; form-action 'self'; base-uri 'none'`,
  "cache-control": "no-cache",
  // With "no-referrer", browsers post the login form with `Origin: null`, as sandboxed frames of other sites do.
  "referrer-policy": "same-origin",
  "x-content-type-options": "nosniff"
}

const linkHint = "Open the link that the server printed when it last started, or enter its token"

export const loginPageOf =
  (hasLink: boolean) =>
  (status: number, problem = ""): HttpServerResponse.HttpServerResponse =>
    HttpServerResponse.text(
      `<!doctype html><html lang="en"><meta charset="utf-8"><meta name="viewport" content="width=device-width"><title>Weft</title>
<style>:root{color-scheme:light dark;font:16px Inter,system-ui,sans-serif}form{max-width:20em;margin:20vh auto;display:grid;gap:12px}h1{margin:0}input,button{font:inherit;padding:9px 12px;border:1px solid #8886;border-radius:7px}button{background:#17706b;color:#fff;border:0}p{color:light-dark(#b93226,#f28b7d)}</style>
<form method="post" action="login"${hasLink ? " data-link" : ""}><h1>Weft</h1><label for="token">${hasLink ? linkHint : "Your token"}</label>
<input id="token" name="token" type="password" autocomplete="current-password" autofocus required>
<button>Open</button><p role="alert">${problem}</p></form><script>${script}</script></html>`,
      { status, contentType: "text/html; charset=utf-8", headers }
    )
