// The failure of one attempt.

"use strict";

/** @import { UnavailableError } from "./errors.cjs" */

/** An attempt that another replica may serve. A permanent one points to a mistake in the configuration. */
class Failure extends Error {
  /** @param {string} message @param {typeof UnavailableError} [permanent] @param {boolean} delivered it may have taken effect */
  constructor(message, permanent, delivered = !permanent) {
    super(message);
    this.permanent = permanent;
    this.delivered = delivered;
  }
}

exports.Failure = Failure;
