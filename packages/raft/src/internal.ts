/** What only Weft's own packages need. These names can change in any version. */
export { defaultLimits } from "./core/Config.ts"
export { isJoint, membersOf } from "./core/membership/Configurations.ts"
export { memberOptionNames, recoveryOptionNames, tcpOptionNames } from "./core/optionNames.ts"
export { withDefaults } from "./core/knownOptions.ts"
