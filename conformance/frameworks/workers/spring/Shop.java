// An ordinary Spring Boot application with Spring's defaults. With an argument, it only starts and stops.
package shop;

import java.io.IOException;
import java.util.Map;
import org.springframework.amqp.core.Queue;
import org.springframework.amqp.rabbit.annotation.*;
import org.springframework.amqp.rabbit.core.RabbitTemplate;
import org.springframework.amqp.support.converter.*;
import org.springframework.boot.SpringApplication;
import org.springframework.boot.autoconfigure.SpringBootApplication;
import org.springframework.context.annotation.Bean;
import org.springframework.context.annotation.Import;
import org.springframework.messaging.handler.annotation.*;
import org.springframework.stereotype.Component;

record Charge(String job, String tenant) {}

record Mail(String job, String tenant) {}

record Checkout(String job, String tenant) {}

record Quote(String job, String tenant) {}

@Component
@RabbitListener(queues = "orders")
class Orders {
    @RabbitHandler
    public void charge(Charge charge, @Header(name = "x-delivery-count", required = false) Long earlier) throws IOException {
        Bank.work(charge.job(), earlier);
    }

    @RabbitHandler
    public void mail(Mail mail, @Header(name = "x-delivery-count", required = false) Long earlier) throws IOException {
        Bank.work(mail.job(), earlier);
    }

    @RabbitHandler
    @SendTo("/checkouts")
    public Checkout checkout(Checkout checkout, @Header(name = "x-delivery-count", required = false) Long earlier)
            throws IOException {
        Bank.work(checkout.job(), earlier);
        return checkout;
    }
}

// The second step of a checkout is a request, whose caller waits for the reply.
@Component
record Checkouts(RabbitTemplate template) {
    @RabbitListener(queuesToDeclare = @org.springframework.amqp.rabbit.annotation.Queue("checkouts"))
    public void ask(Checkout checkout) throws IOException {
        var reply = template.convertSendAndReceive("quotes", new Quote("quote:" + checkout.job(), checkout.tenant()));
        Bank.call(reply instanceof Quote quote ? quote.job() : "no-reply", 0);
    }

    @RabbitListener(queuesToDeclare = @org.springframework.amqp.rabbit.annotation.Queue("quotes"))
    public Quote answer(Quote quote, @Header(name = "x-delivery-count", required = false) Long earlier) throws IOException {
        Bank.work(quote.job(), earlier);
        return quote;
    }
}

// printed[0]
@SpringBootApplication(proxyBeanMethods = false)
public class Shop {
    @Bean
    Queue workQueue() {
        return new Queue("orders", true, false, false,
            System.getenv("PRIORITIES") == null ? Map.of() : Map.of("x-max-priority", 9));
    }

    @Bean
    MessageConverter json() {
        return new JacksonJsonMessageConverter("shop");
    }

    public static void main(String[] arguments) {
        var application = SpringApplication.run(Shop.class, arguments);
        if (arguments.length > 0) application.close();
    }
}
