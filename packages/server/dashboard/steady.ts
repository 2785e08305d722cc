/**
 * Keeps a click from hitting what the person has not seen yet. An element with `data-target` is `aria-disabled` for a
 * moment after it has appeared, moved, got another target, or come out from under a dialog.
 */

/** People need about this long to notice a change, and to stop their hand. */
const reactionMillis = 500

/** A smaller shift leaves the pointer on the same element. */
const tolerancePixels = 4

interface Sight {
  readonly target: string | undefined
  readonly dialogs: number
  readonly x: number
  readonly y: number
}

const sights = new WeakMap<Element, Sight>()
const timers = new WeakMap<Element, ReturnType<typeof setTimeout>>()

/** What the pointer has last gone down on, unless that was unsteady then, or has been since. */
let pressed: Element | undefined

const isSame = (a: Sight, b: Sight): boolean =>
  a.target === b.target && a.dialogs === b.dialogs && Math.hypot(a.x - b.x, a.y - b.y) <= tolerancePixels

/** Notes where all targets are, and returns those that differ from the last look. */
const look = (): ReadonlyArray<Element> => {
  const dialogs = document.querySelectorAll("dialog[open]").length
  return [...document.querySelectorAll<HTMLElement>("[data-target]")].filter((element) => {
    const { x, y } = element.getBoundingClientRect()
    const [last, now] = [sights.get(element), { target: element.dataset["target"], dialogs, x, y }]
    sights.set(element, now)
    return last === undefined || !isSame(last, now)
  })
}

const unsettle = (element: Element): void => {
  if (element === pressed) pressed = undefined
  element.ariaDisabled = "true"
  clearTimeout(timers.get(element))
  timers.set(
    element,
    setTimeout(() => (element.ariaDisabled = null), reactionMillis)
  )
}

const targetOf = ({ target }: Event): Element | undefined =>
  (target instanceof Element && target.closest("[data-target]")) || undefined

const mayHit = (element: Element, { detail: clicks }: MouseEvent): boolean =>
  // Without a pointer, the focus has chosen the element. A row keeps its link, but a button may have changed.
  clicks === 0 ? element.matches("tr, :not([aria-disabled])") : clicks === 1 && element === pressed

/** Guards the whole page. `onIgnored` runs for a single click that had no effect. */
export const guardClicks = (onIgnored: () => void): void => {
  const changes = { subtree: true, childList: true, characterData: true, attributeFilter: ["data-target", "open"] }
  new MutationObserver(() => look().forEach(unsettle)).observe(document.body, changes)
  // The person moves things by these, and expects it.
  for (const type of ["scroll", "resize"]) addEventListener(type, look, true)
  const press = (event: Event) => {
    const element = targetOf(event)
    pressed = element?.ariaDisabled === "true" ? undefined : element
  }
  const click = (event: MouseEvent) => {
    const element = targetOf(event)
    if (element === undefined || mayHit(element, event)) return
    event.preventDefault()
    event.stopPropagation()
    if (event.detail === 1) onIgnored()
  }
  // A key that is held down would click again and again.
  const repeat = (event: KeyboardEvent) =>
    void (event.repeat && event.key === "Enter" && targetOf(event) !== undefined && event.preventDefault())
  addEventListener("pointerdown", press, true)
  addEventListener("click", click, true)
  addEventListener("keydown", repeat, true)
}
