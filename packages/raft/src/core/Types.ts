/** Re-exports all types of the Raft protocol core: data, messages, inputs, outputs, limits. */
export * from "./Config.ts"
export * from "./Entry.ts"
export * from "./Input.ts"
export * from "./Message.ts"
export * from "./Output.ts"
export * from "./clients/StateMachine.ts"
