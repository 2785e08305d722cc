/** Keeps a click from doing what the customer has not meant. */
import { type MouseEvent, type ReactNode, useLayoutEffect, useRef } from "react"

/** Ignores the second click of a double click. It lands on whatever the first one has put under the pointer. */
export const Button = ({ children, onPress }: { children: ReactNode; onPress: () => void }) => (
  <button onClick={({ detail }: MouseEvent) => detail < 2 && onPress()}>{children}</button>
)

/** Asks a question in a modal dialog. "Cancel" has the focus, so a repeated Enter confirms nothing. */
export const Confirm = (props: { children: ReactNode; action: string; onConfirm: () => void; onClose: () => void }) => {
  const dialog = useRef<HTMLDialogElement>(null)
  useLayoutEffect(() => dialog.current!.showModal(), [])
  const close = () => {
    // Only this gives the focus back. A dialog that is just removed leaves it nowhere.
    dialog.current!.close()
    props.onClose()
  }
  return (
    <dialog ref={dialog} onClose={props.onClose} aria-labelledby="question">
      <p id="question">{props.children}</p>
      <Button onPress={close}>Cancel</Button>{" "}
      <Button
        onPress={() => {
          close()
          props.onConfirm()
        }}
      >
        {props.action}
      </Button>
    </dialog>
  )
}
