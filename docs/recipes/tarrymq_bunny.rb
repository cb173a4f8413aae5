# frozen_string_literal: true

# tarrymq_bunny.rb acknowledges the jobs of Bunny, and tells TarryMQ why a job has failed.
module TarryMQ
  class << self
    # Takes the place of Channel#ack, which before Bunny 3.6 can acknowledge another job after a reconnect.
    def ack(delivery_info, properties)
      report(delivery_info, properties, "x-retry-done" => true) || delivery_info.channel.ack(delivery_info.delivery_tag)
    end

    # Takes the place of Channel#nack and Channel#reject, and records the error, which is an exception or a text.
    # A permanent failure makes the job a dead letter at once. A delay, in seconds, replaces that of the queue.
    def reject(delivery_info, properties, error, permanent: false, delay: nil)
      headers = { "x-retry-error" => error_text(error), "x-retry-permanent" => permanent }
      headers["x-retry-delay"] = (delay * 1000).to_i if delay && !permanent
      report(delivery_info, properties, headers) || delivery_info.channel.reject(delivery_info.delivery_tag, !permanent)
    end

    # Does nothing and returns false if the delivery has no receipt, as in a queue that is not protected.
    def report(delivery_info, properties, headers)
      receipt = properties[:headers]&.[]("x-tarry-receipt")
      return false unless receipt

      delivery_info.channel.basic_publish("", "amq.retry", receipt, headers:)
      true
    end

    # Returns valid UTF-8 that fits into one frame.
    def error_text(error)
      text = error.is_a?(Exception) ? trace(error) : error.to_s.b
      text = "#{text[0, 15_000]}\n...\n#{text[-15_000..]}" if text.size > 30_000
      text.force_encoding(Encoding::UTF_8).scrub("?")
    end

    private

    # This is the format of Exception#full_message, which can raise if the encodings of the messages differ.
    def trace(error)
      place, *callers = error.backtrace&.map(&:b)
      heading = "#{"#{place}: " if place}#{error.message.to_s.b} (#{error.class.to_s.b})"
      [heading, *callers.map { |line| "\tfrom #{line}" }, *(trace(error.cause) if error.cause)].join("\n")
    end
  end
end
