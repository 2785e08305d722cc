/**
 * Keeps a click from hitting what the person has not seen yet. An element with `data-target` is `aria-disabled` for a
 * moment after it has appeared, moved, got another target, or come out from under a dialog or a notice.
 */

/** People need about this long to notice a change, and to stop their hand. */
const reactionMillis = 500

/** A smaller shift leaves the pointer on the same element. */
const tolerancePixels = 4

interface Sight {
  readonly target: string | undefined
  /** How many dialogs and notices lie over it. */
  readonly covers: number
  readonly x: number
  readonly y: number
}

const sights = new WeakMap<Element, Sight>()
const timers = new WeakMap<Element, ReturnType<typeof setTimeout>>()

/** The press of the pointer that the next click ends. A screen reader may click without one. */
let press: { readonly element: Element | undefined; wasUnsteady: boolean } | undefined

const isSame = (a: Sight, b: Sight): boolean =>
  a.target === b.target && a.covers === b.covers && Math.hypot(a.x - b.x, a.y - b.y) <= tolerancePixels

const overlap = (a: DOMRect, b: DOMRect): boolean =>
  a.left < b.right && b.left < a.right && a.top < b.bottom && b.top < a.bottom

/** Notes where all targets are, and returns those that differ from the last look. */
const look = (): ReadonlyArray<Element> => {
  const dialogs = document.querySelectorAll("dialog[open]").length
  const notices = Array.from(document.querySelectorAll(".notice span, .runs p"), (each) => each.getBoundingClientRect())
  return [...document.querySelectorAll<HTMLElement>("[data-target]")].filter((element) => {
    const box = element.getBoundingClientRect()
    const covers = dialogs + notices.filter((notice) => overlap(notice, box)).length
    const [last, now] = [sights.get(element), { target: element.dataset["target"], covers, x: box.x, y: box.y }]
    sights.set(element, now)
    return last === undefined || !isSame(last, now)
  })
}

const unsettle = (element: Element): void => {
  if (press?.element === element) press.wasUnsteady = true
  element.ariaDisabled = "true"
  clearTimeout(timers.get(element))
  timers.set(
    element,
    setTimeout(() => (element.ariaDisabled = null), reactionMillis)
  )
}

/** A dialog stays in its place when the row that has opened it moves. */
const targetOf = ({ target }: Event): Element | undefined => {
  const closest = target instanceof Element ? target.closest("[data-target], dialog") : null
  return closest?.matches("[data-target]") ? closest : undefined
}

const mayHit = (element: Element, { detail: clicks }: MouseEvent): boolean => {
  const isSteady = element.ariaDisabled !== "true"
  // Without a pointer, the focus has chosen the element. A row keeps its link, but a button may have changed.
  if (clicks === 0) return isSteady || element.matches("tr")
  return clicks === 1 && isSteady && !(press?.element === element && press.wasUnsteady)
}

/** Guards the whole page. `onIgnored` runs for a single click that had no effect. */
export const guardClicks = (onIgnored: () => void): void => {
  const changes = { subtree: true, childList: true, characterData: true, attributeFilter: ["data-target", "open"] }
  new MutationObserver(() => look().forEach(unsettle)).observe(document.body, changes)
  // The person moves things by these, and expects it.
  for (const type of ["scroll", "resize"]) addEventListener(type, look, true)
  const down = (event: Event) => {
    const element = targetOf(event)
    press = { element, wasUnsteady: element?.ariaDisabled === "true" }
  }
  const click = (event: MouseEvent) => {
    const element = targetOf(event)
    const isAllowed = element === undefined || mayHit(element, event)
    press = undefined
    if (isAllowed) return
    event.preventDefault()
    event.stopPropagation()
    if (event.detail === 1) onIgnored()
  }
  // A key that is held down would click again and again.
  const repeat = (event: KeyboardEvent) =>
    void (event.repeat && event.key === "Enter" && targetOf(event) !== undefined && event.preventDefault())
  addEventListener("pointerdown", down, true)
  addEventListener("click", click, true)
  addEventListener("keydown", repeat, true)
}
