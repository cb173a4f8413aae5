# frozen_string_literal: true

# An ordinary Kicks worker.
gem 'kicks', '3.4.0'
require "sneakers"
require "sneakers/runner"
require_relative "shop"

Sneakers.configure(amqp: ENV.fetch("AMQP_URL"), vhost: "/", workers: 1, log_level: "info")
# printed[0:]

class Orders
  include Sneakers::Worker
  from_queue "orders", arguments: Shop::ARGUMENTS

  def work_with_params(job, _delivery_info, properties)
    Shop.handle(job, properties)
    ack!
  end
end

Sneakers::Runner.new([Orders]).run
