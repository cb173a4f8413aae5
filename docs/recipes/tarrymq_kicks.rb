# frozen_string_literal: true

# tarrymq_kicks.rb is a handler for Kicks that tells TarryMQ how each job has ended.
require "sneakers"
require_relative "tarrymq_bunny"

module TarryMQ
  # In a queue that is not protected, this does the same as the default handler.
  class KicksHandler < Sneakers::Handlers::Oneshot
    # Before Bunny 3.6, a plain acknowledgement or rejection can hit another job after a reconnect.
    def acknowledge(delivery_info, properties, _message)
      TarryMQ.report(delivery_info, properties, "x-retry-done" => true) || super
    end

    def reject(delivery_info, properties, *)
      TarryMQ.report(delivery_info, properties, {}) || super
    end

    def error(delivery_info, properties, _message, error)
      TarryMQ.report(delivery_info, properties, "x-retry-error" => TarryMQ.error_text(error)) || super
    end
  end
end
