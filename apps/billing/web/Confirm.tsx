/** Keeps a click from doing what the customer has not meant. */
import type { MouseEvent, ReactNode } from "react"

/** Ignores the second click of a double click. It lands on whatever the first one has put under the pointer. */
export const Button = ({ children, onPress }: { children: ReactNode; onPress: () => void }) => (
  <button onClick={({ detail }: MouseEvent) => detail < 2 && onPress()}>{children}</button>
)

const showModal = (dialog: HTMLDialogElement | null) => dialog?.showModal()

/** Asks a question in a modal dialog. "Cancel" has the focus, so a repeated Enter confirms nothing. */
export const Confirm = (props: { children: ReactNode; action: string; onConfirm: () => void; onClose: () => void }) => (
  <dialog ref={showModal} onClose={props.onClose} aria-labelledby="question">
    <p id="question">{props.children}</p>
    <Button onPress={props.onClose}>Cancel</Button>{" "}
    <Button
      onPress={() => {
        props.onClose()
        props.onConfirm()
      }}
    >
      {props.action}
    </Button>
  </dialog>
)
