# frozen_string_literal: true

# Publishes five email jobs to TarryMQ, cancels one, and works on the others.
#
# Set up the queue once:  tarrymqctl protect '^emails$' --job-due-by header:eta --job-id-by message-id

require "bunny"
require "json"

QUEUE = "emails"

# Waits for the confirm of each message. Only one thread may use it at a time.
class Publisher
  def initialize(channel)
    @channel = channel
    @channel.queue(QUEUE, durable: true)
    @channel.confirm_select
    @default_exchange = @channel.default_exchange
    @retry_exchange = @channel.direct("amq.retry", no_declare: true)
  end

  def publish(id, to, delay: nil)
    # The header eta is the time at which the job is due, in milliseconds since 1970.
    headers = delay ? { "eta" => ((Time.now.to_f + delay) * 1000).to_i } : {}
    options = { message_id: id, headers: headers, content_type: "application/json", persistent: true }
    raise "no queue took #{id}" unless send_message(@default_exchange, JSON.generate(to: to), options)

    puts "#{id}: #{delay ? 'planned' : 'published'}"
  end

  def cancel(id)
    # The broker returns the request if the queue has no such job, or if a worker already has it.
    found = send_message(@retry_exchange, "", headers: { "x-retry-cancel" => id })
    puts "#{id}: #{found ? 'cancelled' : 'too late to cancel'}"
  end

  private

  # Waits until the broker has stored the message. Raises if it refuses it, and returns false if no queue took it.
  def send_message(exchange, body, options)
    routed = true
    exchange.on_return { routed = false } # The broker returns an unroutable message before it confirms it.
    exchange.publish(body, options.merge(routing_key: QUEUE, mandatory: true))
    raise "the broker refused the message (nack)" unless confirmed?

    routed
  end

  def confirmed?
    @channel.wait_for_confirms
  rescue Timeout::Error
    retry # If the broker has closed the channel meanwhile, the next call raises an error with the reason.
  end
end

# The job can never succeed, so a retry would not help.
class BadInput < StandardError; end

# Put your own work here. A job can be delivered twice, so the work should be safe to repeat.
def send_email(body, attempt)
  begin
    job = JSON.parse(body)
  rescue JSON::ParserError => e
    raise BadInput, "cannot read the job: #{e.message}"
  end
  to = job["to"] if job.is_a?(Hash)
  raise BadInput, "not an email address: #{to.inspect}" unless to.is_a?(String) && to.include?("@")
  # This simulates a temporary failure.
  raise IOError, "the mail server is busy" if to == "bob@example.com" && attempt == 1
end

# Acknowledges each job that succeeds, and tells the broker why the others have failed.
class Worker
  def initialize(channel)
    @channel = channel
  end

  # Returns when this many jobs have ended. A real worker would not count, and would keep running.
  def work(jobs:)
    cancelled = proc { Thread.main.raise("the broker cancelled the consumer") }
    @channel.prefetch(10)
    queue = @channel.queue(QUEUE, durable: true)
    queue.subscribe(manual_ack: true, on_cancellation: cancelled) do |info, properties, body|
      jobs -= 1 if handle(info.delivery_tag, properties, body)
    end
    # Bunny runs the block in a thread of its own, and raises no error here if the broker closes the channel.
    sleep 0.1 while jobs.positive? && @channel.open?
    raise "the channel was closed" if jobs.positive?
  end

  private

  # Works on one delivery. Returns false if the job will be retried.
  def handle(delivery_tag, properties, body)
    id = properties.message_id
    headers = properties.headers || {}
    attempt = headers.fetch("x-delivery-count", 0) + 1
    puts "#{id}: attempt #{attempt}, last error: #{headers['x-last-error']}" if headers["x-last-error"]
    send_email(body, attempt)
  rescue BadInput => e # The job goes to the dead-letter queue at once.
    fail_job(delivery_tag, headers, e.message, permanent: true)
    puts "#{id}: gave up: #{e.message}"
    true
  rescue StandardError => e # The broker delivers the job again after a delay.
    fail_job(delivery_tag, headers, "#{e.class}: #{e.message}", permanent: false)
    puts "#{id}: failed: #{e.class}: #{e.message}"
    false
  else
    @channel.ack(delivery_tag) # Acknowledge only after the work is done.
    puts "#{id}: sent"
    true
  end

  # Rejects a delivery with an error text. The receipt tells the broker which delivery has failed.
  def fail_job(delivery_tag, headers, error, permanent:)
    receipt = headers["x-tarry-receipt"]
    return @channel.reject(delivery_tag, !permanent) unless receipt # The queue is not protected.

    # Headers must fit into one frame, so the text is cut.
    report = { "x-retry-error" => error[0, 1000].scrub, "x-retry-permanent" => permanent }
    @channel.basic_publish("", "amq.retry", receipt, headers: report)
  end
end

# This short program ends if it loses its connection. A real worker would leave automatic recovery on.
url = ENV.fetch("AMQP_URL", "amqp://guest:guest@localhost:5672")
connection = Bunny.new(url, automatically_recover: false, recover_from_connection_close: false)
connection.start

publisher = Publisher.new(connection.create_channel)
publisher.publish("welcome-ada", "ada@example.com")
publisher.publish("welcome-bob", "bob@example.com")
publisher.publish("welcome-eve", "eve")
publisher.publish("reminder-ada", "ada@example.com", delay: 3)
publisher.publish("reminder-bob", "bob@example.com", delay: 2)
publisher.cancel("reminder-bob")

Worker.new(connection.create_channel).work(jobs: 4)
connection.close
