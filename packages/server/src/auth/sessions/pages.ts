/** The pages that a visitor sees while logging in or out. Each says what to do next, and needs no script. */
import * as HttpServerResponse from "effect/http/HttpServerResponse"

export interface Page {
  readonly status: number
  readonly title: string
  /** HTML. */
  readonly body: string
}

/** Returns the HTML document around a page's `body`. */
export type Layout = (page: { readonly title: string; readonly body: string }) => string

export type Fields = Readonly<Record<string, string>>

const escape = (text: string): string => text.replaceAll(/[&<>"']/g, (letter) => `&#${letter.charCodeAt(0)};`)

/** With `type="email"`, browsers refuse an address with letters outside ASCII. */
const emailForm = (typed = ""): string =>
  `<form method="post" action="/login"><label>Email <input name="email" inputmode="email" autocomplete="email" autocapitalize="none" required value="${escape(typed)}"></label> <button>Send me a link</button></form>`

const buttonForm = (action: string, fields: Fields, label: string): string => {
  const inputs = Object.entries(fields).map(
    ([name, value]) => `<input type="hidden" name="${escape(name)}" value="${escape(value)}">`
  )
  return `<form method="post" action="${escape(action)}">${inputs.join("")}<button>${label}</button></form>`
}

const page = (status: number, title: string, text: string, form = ""): Page => ({
  status,
  title,
  body: `<h1>${title}</h1><p>${escape(text)}</p>${form}<p><a href="/">Go to the start page</a></p>`
})

export const askForEmail: Page = page(200, "Log in", "We will email you a link.", emailForm())

export const invalidEmail = (typed: string): Page =>
  page(400, "Check your email address", "Enter an address such as name@example.com.", emailForm(typed))

export const linkSent = (email: string): Page =>
  page(
    200,
    "Check your inbox",
    `If ${email} has an account, we have sent it a link. The link works once. If you have asked several times, use an earlier email.`
  )

export const confirm = (fields: Fields): Page =>
  page(200, "Welcome", "Press the button to log in with this browser.", buttonForm("/login/confirm", fields, "Log in"))

export const invalidLink: Page = page(
  410,
  "This link no longer works",
  "It was used already, has expired, or is incomplete. Ask for a new one.",
  emailForm()
)

export const crossSite: Page = page(
  403,
  "This form came from another website",
  "Nothing was changed. Log in or out on this website."
)

/** Without `retry`, a reload repeats the request. */
export const unavailable = (title: string, retry?: { readonly action: string; readonly fields: Fields }): Page =>
  retry === undefined
    ? page(503, title, "The service is unavailable. Reload this page in a moment.")
    : page(
        503,
        title,
        "The service is unavailable. Try again in a moment.",
        buttonForm(retry.action, retry.fields, "Try again")
      )

const plainLayout: Layout = ({ body, title }) =>
  `<!doctype html><html lang="en"><meta charset="utf-8"><meta name="viewport" content="width=device-width"><title>${title}</title>
<style>:root{color-scheme:light dark;font:16px system-ui;max-width:36em;margin:2em auto;padding:0 1em;overflow-wrap:anywhere}input,button{box-sizing:border-box;padding:.3em .8em;font:inherit}input:not([type]){display:block;width:100%;max-width:24em;margin:.3em 0 1em}</style>
<main>${body}</main></html>`

/** A page's URL and its form may contain a link's token. */
const headers = {
  "cache-control": "no-store",
  // With "no-referrer", browsers post a form with `Origin: null`.
  "referrer-policy": "strict-origin",
  "content-security-policy": "frame-ancestors 'none'"
}

export const render = ({ body, status, title }: Page, layout = plainLayout): HttpServerResponse.HttpServerResponse =>
  HttpServerResponse.text(layout({ title, body }), { status, headers, contentType: "text/html; charset=utf-8" })
